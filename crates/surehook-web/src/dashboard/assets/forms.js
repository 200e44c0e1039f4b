// Submits forms in the background, so that an error keeps the input and a reload never repeats an action.
import { clearFields, placeAtField } from "./errors.js";
import { request } from "./page.js";

document.addEventListener("submit", async (event) => {
  const form = event.target;
  if (form.method !== "post" || !form.closest(".shell")) return;
  event.preventDefault();
  const question = event.submitter?.dataset.confirm;
  if (form.ariaBusy || (question && !confirm(question))) return;
  form.ariaBusy = "true";
  try {
    const { ok, page, redirect } = await request(form.action, {
      method: "POST",
      body: new URLSearchParams(new FormData(form, event.submitter)),
    });
    // The form stays busy until the next page has loaded.
    if (redirect) return location.assign(redirect);
    if (ok) showResult(page);
    else showProblem(form, page.getElementById("problem") ?? noResponse());
  } catch {
    showProblem(form, noResponse());
  }
  form.ariaBusy = null;
});

// A page restored from the browser's history may hold a secret or a busy form.
addEventListener("pageshow", ({ persisted }) => persisted && location.reload());

function showResult(page) {
  const main = page.querySelector("main");
  document.querySelector("main").replaceWith(main);
  document.getElementById("live")?.remove();
  document.title = page.title;
  main.focus();
  scrollTo(0, 0);
}

function showProblem(form, problem) {
  document.querySelectorAll("[data-keep]").forEach((earlier) => earlier.remove());
  clearFields(document);
  problem.dataset.keep = "true";
  const control = placeAtField(form, problem);
  if (control) control.focus({ preventScroll: true });
  else if (form.querySelector(".field")) form.lastElementChild.before(problem);
  else document.querySelector(".heading").after(problem);
  problem.scrollIntoView({ block: "center" });
}

function noResponse() {
  return Object.assign(document.createElement("p"), {
    className: "notice bad",
    role: "alert",
    textContent: "The server did not confirm the action. Check whether it took effect before you try again.",
  });
}
