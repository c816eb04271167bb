import { useList, useStatus } from 'granary-client/react';
import { useSyncExternalStore } from 'react';

import { Board } from './Board.tsx';
import { client, TYPE } from './client.ts';

export function App() {
  const name = useSyncExternalStore(onHashChange, boardName);
  const status = useStatus(client);
  // A live list over all grains of the type.
  const { rows, error } = useList(client.index(TYPE, 'recent'), { order: 'desc', limit: 10 });

  function open(form: FormData) {
    location.hash = new URLSearchParams({ list: String(form.get('name')).trim() }).toString();
  }

  return (
    <>
      <nav aria-label="Lists">
        <h2>Lists</h2>
        <ul>
          {rows?.map(({ key, row }) => (
            <li key={key}>
              <a href={`#${new URLSearchParams({ list: key })}`} aria-current={key === name ? 'page' : undefined}>
                {key} <small>{row.open}</small>
              </a>
            </li>
          ))}
        </ul>
        {error && <p role="alert">{error.message}</p>}
        <form action={open}>
          <input name="name" aria-label="Open a list" placeholder="Open a list" required maxLength={40} />
        </form>
        <p className={`status ${status}`}>{status === 'open' ? 'Connected' : 'Connecting…'}</p>
      </nav>
      <Board key={name} name={name} />
    </>
  );
}

function boardName(): string {
  return new URLSearchParams(location.hash.slice(1)).get('list') || 'home';
}

function onHashChange(listener: () => void): () => void {
  addEventListener('hashchange', listener);
  return () => removeEventListener('hashchange', listener);
}
