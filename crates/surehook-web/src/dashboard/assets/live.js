// Keeps the page current by fetching it again and applying the differences.
import { morph } from "./morph.js";
import { request } from "./page.js";

const INTERVAL_MS = 2000;
const TIMEOUT_MS = 30000;
// A slow server is polled less often: the pause is at least this many times its response time.
const BACKOFF = 5;

const toggle = document.getElementById("live");
let isPaused = false;

function showState(label, tone) {
  toggle.textContent = label;
  toggle.className = `quiet ${tone}`;
}

function canUpdate(main) {
  const selection = getSelection();
  const isSelecting = !selection.isCollapsed && main.contains(selection.anchorNode);
  return !isPaused && !document.hidden && !isSelecting && !main.querySelector(":active, form[aria-busy]");
}

async function refresh(main) {
  const { ok, page, redirect } = await request(location.href, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (!main.isConnected || !canUpdate(main)) return;
  if (redirect) return location.replace(redirect);
  if (!ok) throw new Error("the page is unavailable");
  morph(main, page.querySelector("main"));
  showState("Live", "good");
}

async function poll(main) {
  if (!main.isConnected) return;
  const started = performance.now();
  if (canUpdate(main)) await refresh(main).catch(() => isPaused || showState("Reconnecting", "bad"));
  const pause = Math.max(INTERVAL_MS, BACKOFF * (performance.now() - started));
  setTimeout(poll, Math.min(pause, TIMEOUT_MS), main);
}

if (toggle) {
  toggle.addEventListener("click", () => {
    isPaused = !isPaused;
    showState(isPaused ? "Paused" : "Live", isPaused ? "neutral" : "good");
  });
  setTimeout(poll, INTERVAL_MS, document.querySelector("main"));
}
