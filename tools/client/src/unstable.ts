// Detects a hook whose arguments differ on every render, such as `new Date()`: each value would cause a render, and
// each render a new stream.
//
// The rate of changes proves nothing, since a slider is just as fast. So after many changes in a row, the component is
// rendered again synchronously. No input can arrive in between, and arguments that still change depend on the render.
// A clock may not tick during one such probe, so the next change starts another.

import { useEffect, useLayoutEffect, useReducer, useRef, useState } from 'react';

const CHANGES_BEFORE_PROBE = 10;
/** Only a change in the last render counts. The earlier ones let effects derive state from the last input. */
const PROBE_RENDERS = 3;
/** Arguments that stay equal for this long do not come from the clock. */
const SETTLED_MS = 2;
/** Nothing else may render the component after its arguments have become stable. */
const RECHECK_MS = 1000;

/** Returns an error message for as long as `identity` changes on every render. `subject` names the hook. */
export function useUnstable(identity: object, subject: string): string | undefined {
  const [message, setMessage] = useState<string>();
  const [, render] = useReducer((count: number) => count + 1, 0);
  const history = useRef({ identity, changes: 0, changedAt: 0, probes: 0 });
  useLayoutEffect(() => {
    const seen = history.current;
    const hasChanged = seen.identity !== identity;
    if (hasChanged) Object.assign(seen, { identity, changes: seen.changes + 1, changedAt: Date.now() });
    else if (Date.now() - seen.changedAt >= (message ? RECHECK_MS / 2 : SETTLED_MS)) seen.changes = 0;
    if (message && seen.changes === 0) setMessage(undefined);
    if (message || seen.changes < CHANGES_BEFORE_PROBE) return;
    if (seen.probes === 0) {
      if (!hasChanged) return;
      // One probe per batch of renders, or two hooks could keep starting each other's.
      queueMicrotask(() => {
        seen.probes = 0;
      });
    }
    if (seen.probes++ < PROBE_RENDERS) render();
    else if (hasChanged && seen.probes === PROBE_RENDERS + 1) {
      setMessage(
        `${subject}: the arguments, key or client differ on every render, so it would resubscribe endlessly. ` +
          'Keep a value such as `new Date()` in `useState`',
      );
    }
  });
  useEffect(() => {
    if (!message) return;
    console.error(`granary-client: ${message}`);
    const timer = setInterval(render, RECHECK_MS);
    return () => clearInterval(timer);
  }, [message]);
  return message;
}
