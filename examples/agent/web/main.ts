import { element, find, onSubmit, showError, showOnline, signIn } from '../../shared/page.js';
import type { Grains, Proposal, Turn } from './grains.js';

const STATUS = {
  waiting: 'Needs your approval',
  refunded: 'Refunded',
  declined: 'Declined',
  withdrawn: 'Withdrawn',
};

const [client, user] = await signIn<Grains>();
const agent = client.grain('agent', user);

follow();
// The answer comes from the topic, so that every tab gets it, and not only the one that has asked.
onSubmit((question) => agent.start('ask', { question }));
showOnline([user]);

/** Shows the conversation, and then exactly the text that it does not have yet. A reload needs nothing else. */
function follow(): void {
  const stream = agent.follow('conversation', 'updates', {
    onState: ({ turns, answering }) => {
      const views = turns.flatMap((turn) => renderTurn(turn, turn === turns.at(-1) ? answering : undefined));
      find('#messages').replaceChildren(...views);
    },
    onEvent: (update) => {
      if (update.kind === 'text') return find('.draft .text').append(update.text);
      stream.close();
      follow();
    },
    onError: showError,
  });
}

/** `task` is set while the answer is being written. */
function renderTurn({ question, answer, proposals, failure }: Turn, task?: string | null): HTMLElement[] {
  const views = [bubble('own', question)];
  if (answer || task) views.push(bubble(task ? 'draft' : '', answer));
  views.push(...proposals.map((proposal) => renderProposal(proposal, task)));
  if (failure) views.push(element('p', 'failure', `The answer has ended early: ${failure}`));
  return views;
}

function renderProposal({ id, order, cents, status }: Proposal, task?: string | null): HTMLElement {
  const amount = (cents / 100).toLocaleString('en-US', { style: 'currency', currency: 'USD' });
  const summary = element('p', '', element('strong', '', `Refund ${amount} for order `, element('bdi', '', order)));
  const view = element('div', 'proposal', summary, element('p', 'status', STATUS[status]));
  if (status !== 'waiting' || !task) return view;
  const buttons = [true, false].map((approved) => {
    const button = element('button', approved ? '' : 'secondary', approved ? 'Approve' : 'Decline');
    button.onclick = () => {
      setDisabled(true);
      find('#error').textContent = '';
      agent.call('decide', { proposal: id, approved, task }).catch((error) => {
        showError(error);
        setDisabled(false);
      });
    };
    return button;
  });
  function setDisabled(disabled: boolean): void {
    for (const button of buttons) button.toggleAttribute('disabled', disabled);
  }
  view.append(...buttons);
  return view;
}

function bubble(kind: string, text: string): HTMLElement {
  return element('div', `message ${kind}`, element('p', 'text', text));
}
