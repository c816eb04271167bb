import { element, find, onSubmit, showError, showOnline, signIn } from '../../shared/page.js';
import type { Agent, Chunk, Grains } from './grains.js';

const [client, user] = await signIn<Grains>();
const agent = client.grain('agent', user);
let conversation: Agent = { messages: [], pending: null, failure: null };
let draft = { request: -1, attempt: '', next: 0, text: '' };
const draftView = bubble('draft', '');

agent.subscribe('reply', { onEvent: extendDraft, onError: showError });
agent.watch('conversation', {}, { onValue: showConversation, onError: showError });
onSubmit((text) => agent.call('ask', { text }));
showOnline([user]);

function showConversation(value: Agent): void {
  conversation = value;
  const bubbles = value.messages.map(({ role, content }) => bubble(role === 'user' ? 'own' : '', content));
  find('#messages').replaceChildren(...bubbles, ...(value.pending === null ? [] : [draftView]));
  find('#error').textContent = value.failure ?? '';
  find<HTMLButtonElement>('.composer button').disabled = value.pending !== null;
  showDraft();
}

// Chunks are ephemeral, so some may be missing. The whole reply arrives with the conversation.
function extendDraft({ request, attempt, index, data }: Chunk): void {
  if (request !== draft.request || attempt !== draft.attempt) draft = { request, attempt, next: 0, text: '' };
  if (index !== draft.next) draft.text += '… ';
  draft.next = index + 1;
  if (data?.startsWith('{')) draft.text += JSON.parse(data).choices?.[0]?.delta?.content ?? '';
  showDraft();
}

function showDraft(): void {
  draftView.children[0].textContent = draft.request === conversation.pending ? draft.text : '';
}

function bubble(kind: string, text: string): HTMLElement {
  return element('div', `message ${kind}`, element('p', 'text', text));
}
