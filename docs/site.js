// Shows a TypeScript example and the Rust one after it as tabs. One choice applies to the whole manual.

const LANGUAGES = { ts: 'TypeScript', rust: 'Rust' };
const STORED = 'granary-language';

/** @param {string} language */
function choose(language) {
  document.documentElement.dataset.language = language;
  for (const button of document.querySelectorAll('.examples > button')) {
    button.setAttribute('aria-pressed', String(button.getAttribute('value') === language));
  }
}

/** @param {string} language @param {string} name */
function tab(language, name) {
  const button = Object.assign(document.createElement('button'), { value: language, textContent: name });
  button.addEventListener('click', () => {
    // The examples above change their heights, which would move this one away.
    const top = button.getBoundingClientRect().top;
    choose(language);
    window.scrollBy(0, button.getBoundingClientRect().top - top);
    localStorage.setItem(STORED, language);
  });
  return button;
}

for (const first of document.querySelectorAll('pre:has(> .language-ts):has(+ pre > .language-rust)')) {
  const [examples, second] = [document.createElement('div'), first.nextElementSibling];
  examples.className = 'examples';
  first.before(examples);
  examples.append(...Object.entries(LANGUAGES).map(([language, name]) => tab(language, name)), first, second ?? '');
}
const preferred = new URLSearchParams(location.search).get('language') ?? localStorage.getItem(STORED) ?? 'ts';
choose(preferred === 'rust' ? 'rust' : 'ts');

// A search may have found this page for a word that only the other language's examples have.
const hits = [...document.querySelectorAll('main mark')];
if (hits.length > 0 && !hits.some((hit) => hit.checkVisibility())) choose(preferred === 'rust' ? 'ts' : 'rust');
