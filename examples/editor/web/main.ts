import { EditorView, keymap, placeholder } from '@codemirror/view';
import { minimalSetup } from 'codemirror';
import { GranaryError, type Stream } from 'granary-client';
import { fromBase64, toBase64 } from 'lib0/buffer';
import { yCollab, yUndoManagerKeymap } from 'y-codemirror.next';
import { Awareness } from 'y-protocols/awareness';
import * as Y from 'yjs';

import { colorOf, find, keyFromUrl, showError, showOnline, signIn } from '../../shared/page.js';
import type { Grains, Selection } from './grains.js';

const [client, me] = await signIn<Grains>();
const editor = client.grain('editor', keyFromUrl('notes'));
const doc = new Y.Doc();
const awareness = new Awareness(doc);

// From the grain: the document, then each update. Yjs ignores what it already has.
const merge = (update: string): void => Y.applyUpdate(doc, fromBase64(update), 'grain');
let updates: Stream | undefined;
function follow(): void {
  updates?.close();
  updates = editor.follow('snapshot', 'updates', {
    onState: ({ update }) => merge(update),
    onEvent: (update) => (update === null ? follow() : merge(update)),
    onError: showError,
  });
}
follow();

// To the grain: one call at a time, with everything that was typed since the last one.
const unsaved: Uint8Array[] = [];
doc.on('update', (update, origin) => {
  if (origin !== 'grain' && unsaved.push(update) === 1) save().catch(showError);
});
addEventListener('beforeunload', (event) => unsaved.length > 0 && event.preventDefault());
async function save(): Promise<void> {
  while (unsaved.length > 0) {
    const count = unsaved.length;
    try {
      await editor.call('apply', { update: toBase64(Y.mergeUpdates(unsaved)) });
      unsaved.splice(0, count);
    } catch (error) {
      if (!(error instanceof GranaryError && error.retryable))
        throw new Error(`Your changes are not being saved: ${error}`);
    }
  }
}

// Cursors: ours goes out at most ten times a second, and the others' stay while their users do.
const cursorIds = new Map<string, number>();
let isScheduled = false;
function sendSelection(): void {
  if (isScheduled) return;
  isScheduled = true;
  setTimeout(() => {
    isScheduled = false;
    const cursor = awareness.getLocalState()?.cursor;
    if (!cursor || client.status !== 'open') return;
    const [anchor, head] = [cursor.anchor, cursor.head].map((position) => toBase64(Y.encodeRelativePosition(position)));
    editor.call('select', { anchor, head }, { retry: false }).catch(() => {});
  }, 100);
}
function showSelection({ user, ...selection }: Selection): void {
  if (user === me) return;
  const [anchor, head] = [selection.anchor, selection.head].map((text) => Y.decodeRelativePosition(fromBase64(text)));
  const id = cursorIds.get(user) ?? -1 - cursorIds.size;
  cursorIds.set(user, id);
  awareness.states.set(id, { cursor: { anchor, head }, user: { name: user, color: colorOf(user) } });
  awareness.emit('change', [{ added: [], updated: [id], removed: [] }, 'grain']);
}
function showUsers(users: string[]): void {
  showOnline(users);
  const removed = [...cursorIds].filter(([user]) => !users.includes(user)).map(([, id]) => id);
  for (const id of removed) awareness.states.delete(id);
  awareness.emit('change', [{ added: [], updated: [], removed }, 'grain']);
  sendSelection();
}
awareness.on('change', (_: unknown, origin: unknown) => origin === 'local' && sendSelection());
editor.subscribe('selections', { onEvent: showSelection });
editor.watch('online', {}, { onValue: showUsers });

new EditorView({
  parent: find('#editor'),
  extensions: [
    keymap.of(yUndoManagerKeymap),
    minimalSetup,
    EditorView.lineWrapping,
    EditorView.contentAttributes.of({ 'aria-label': 'Document' }),
    placeholder('Write something together.'),
    yCollab(doc.getText('text'), awareness),
  ],
}).focus();
