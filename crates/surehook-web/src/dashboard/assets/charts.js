// Shows the values of the chart column under the pointer, or the one chosen with the arrow keys.
import { formatTime } from "./page.js";

const GAP_PX = 10;
const tooltip = Object.assign(document.createElement("div"), { id: "tooltip", role: "status" });
document.body.append(tooltip);
let selected = null;

function select(column) {
  selected?.removeAttribute("data-selected");
  selected = column;
  tooltip.textContent = column ? `${formatTime(column.dataset.start, "exact")}\n${column.dataset.values}` : "";
  tooltip.style.left = "0";
  if (!column) return;
  column.dataset.selected = "";
  const { left, right, top } = column.getBoundingClientRect();
  const x = left > innerWidth / 2 ? left - tooltip.offsetWidth - GAP_PX : right + GAP_PX;
  tooltip.style.left = `${x}px`;
  tooltip.style.top = `${top + scrollY}px`;
}

document.addEventListener("pointerover", ({ target }) => select(target.closest(".column")));
document.addEventListener("focusout", () => select(null));
document.addEventListener("keydown", (event) => {
  if (event.key === "Escape") select(null);
  const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
  if (!step || !event.target.matches(".plot")) return;
  event.preventDefault();
  const columns = [...event.target.querySelectorAll(".column")];
  const index = columns.indexOf(selected);
  select(index < 0 ? columns.at(-1) : (columns[index + step] ?? selected));
});
