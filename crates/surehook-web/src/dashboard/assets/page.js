// Fetches pages, and adapts them to the reader's time zone and screen.

const TIME_FORMATS = {
  clock: { hour: "2-digit", minute: "2-digit" },
  day: { month: "short", day: "numeric" },
  exact: { month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", second: "2-digit" },
  full: { dateStyle: "medium", timeStyle: "long" },
};
const formatters = {};

export function formatTime(time, format) {
  formatters[format] ??= new Intl.DateTimeFormat(undefined, { hourCycle: "h23", ...TIME_FORMATS[format] });
  return formatters[format].format(new Date(time));
}

/** Returns the response and its parsed page. A redirect arrives as a 204 with a Location header. */
export async function request(url, options) {
  const response = await fetch(url, { ...options, headers: { "X-Requested-With": "fetch" } });
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  prepare(page);
  const target = response.headers.get("Location");
  return { ok: response.ok, page, redirect: target && new URL(target, response.url) };
}

export function prepare(page) {
  // The database's clock, because the reader's may be wrong.
  const now = new Date(page.body.dataset.now);
  for (const time of page.querySelectorAll("time")) {
    const { format } = time.dataset;
    time.title = formatTime(time.dateTime, "full");
    time.textContent = format ? formatTime(time.dateTime, format) : relative((new Date(time.dateTime) - now) / 1000);
  }
  for (const cell of page.querySelectorAll("td")) {
    cell.dataset.label = cell.closest("table").rows[0].cells[cell.cellIndex].textContent;
  }
}

function relative(seconds) {
  const distance = Math.abs(seconds);
  const unit = Object.entries({ d: 86400, h: 3600, min: 60, s: 1 }).find(([, size]) => distance >= size);
  if (!unit) return "just now";
  const length = `${Math.floor(distance / unit[1])} ${unit[0]}`;
  return seconds < 0 ? `${length} ago` : `in ${length}`;
}
