// Shows an error at the field that it is about.

/** Returns the control that now has the error, or nothing if the form has no such field. */
export function placeAtField(form, problem) {
  const controls = [...form.querySelectorAll(".field :is(input, select, textarea), .checkbox input")];
  const control = controls.find(({ name }) => name === problem.dataset.field);
  if (!control || control.closest("[hidden]")) return null;
  // A filter's field is too narrow to hold a message, which therefore stays below their row.
  if (!form.matches(".filters")) control.closest(".field, .checkbox").append(problem);
  control.closest("details")?.setAttribute("open", "");
  control.setAttribute("aria-invalid", "true");
  control.setAttribute("aria-describedby", [problem.id, ...descriptions(control)].join(" "));
  return control;
}

export function clearFields(page) {
  for (const control of page.querySelectorAll("[aria-invalid]")) {
    control.removeAttribute("aria-invalid");
    control.setAttribute("aria-describedby", descriptions(control).join(" "));
  }
}

function descriptions(control) {
  return (control.getAttribute("aria-describedby") ?? "").split(" ").filter((id) => id && id !== "problem");
}
