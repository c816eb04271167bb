// Keeps what a page shows up to date for as long as somebody looks.

import { Refusal } from './api.js';

const notice = document.getElementById('notice');

/** Says what is wrong now; nothing when all is well again. */
export function tell(text) {
  if (notice.textContent !== text) notice.textContent = text;
}

/** Runs `work` now and again after a pause of so many milliseconds, until the page is left. Rests while it's hidden. */
export async function keep(pause, signal, work) {
  while (!signal.aborted) {
    if (!document.hidden) {
      try {
        await work();
        tell('');
      } catch (error) {
        if (signal.aborted) return;
        if (!(error instanceof Refusal)) throw error;
        tell(error.message);
        if (error.status === 401 || error.status === 403) return;
      }
    }
    await new Promise((wake) => { setTimeout(wake, pause); });
  }
}
