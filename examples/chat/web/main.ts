import { avatar, element, find, keyFromUrl, onSubmit, showError, showOnline, signIn } from '../../shared/page.js';
import type { Grains, Message } from './grains.js';

const [client, user] = await signIn<Grains>();
const room = client.grain('chat', keyFromUrl('lobby'));

room.follow('history', 'messages', {
  onState: ({ messages }) => find('#messages').replaceChildren(...messages.map(render)),
  onEvent: (message) => find('#messages').append(render(message)),
  onError: showError,
});
room.watch('online', {}, { onValue: showOnline });
onSubmit((text) => room.call('say', { text }));

function render({ from, text, at }: Message): HTMLElement {
  const time = new Date(at * 1000).toLocaleTimeString([], { timeStyle: 'short' });
  const body = element(
    'div',
    '',
    element('small', '', element('bdi', '', from), ` · ${time}`),
    element('p', 'text', text),
  );
  return element('div', from === user ? 'message own' : 'message', avatar(from), body);
}
