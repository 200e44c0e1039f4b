// Applies the chosen theme. Not a module, because it must run before the first paint.
{
  const KEY = "surehook-theme";
  const { dataset } = document.documentElement;
  dataset.theme = localStorage.getItem(KEY) ?? "";

  document.addEventListener("click", ({ target }) => {
    if (!target.closest("#theme")) return;
    const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
    const chosen = (dataset.theme || system) === "dark" ? "light" : "dark";
    dataset.theme = chosen === system ? "" : chosen;
    localStorage.setItem(KEY, dataset.theme);
  });
}
