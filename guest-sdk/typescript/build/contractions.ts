// Finds the units of a sort order: Unicode's characters, and the sequences of them that sort as one.

import { type Compare, SEPARATOR } from './collation.ts';

/** Unassigned and private characters need no table, and neither do the two that are always last. */
const UNLISTED = /[\p{Cn}\p{Co}\p{Cs}\ufffd]/u;
/** What joins the consonants of a conjunct in the scripts of South and Southeast Asia. */
const VIRAMA = /[\u094d\u09cd\u0a4d\u0acd\u0b4d\u0bcd\u0c4d\u0ccd\u0d4d\u0dca\u17d2]/;
/** Words whose first character has another reading than usual. A search among all pairs of Han would take too long. */
const CHINESE_WORDS = ['重庆', '沈阳', '藏文'];
/** Parts of letters in Hausa and Uzbek, for example. */
const APOSTROPHES = "'‘’ʼʻ";
const LONGEST = 5;

export interface Repertoire {
  /** Those that normalization leaves as they are. */
  characters: string[];
  /** What it makes of the others, apart from Hangul. */
  decomposed: string[];
}

export function readRepertoire(): Repertoire {
  const [characters, decomposed]: [string[], Set<string>] = [['\ufffe'], new Set()];
  for (let code = 0; code < 0xf0000; code++) {
    const text = String.fromCodePoint(code);
    if (UNLISTED.test(text) || (code >= 0xac00 && code <= 0xd7a3)) continue;
    const normal = text.normalize('NFD');
    if (normal === text) characters.push(text);
    else if ([...normal].length > 1) decomposed.add(normal);
  }
  return { characters, decomposed: [...decomposed] };
}

function isContraction(text: string, compare: Compare): boolean {
  return compare(text, [...text].join(SEPARATOR)) !== 0;
}

/** Those of every locale. Most are a vowel that is written before its consonant, as in Thai. */
export function rootContractions({ characters, decomposed }: Repertoire, compare: Compare): string[] {
  const block = (text: string) => (text.codePointAt(0) as number) >> 7;
  const starts = characters.filter((it) => /[\p{Logical_Order_Exception}\u0e4d\u0ecd\u0fb2\u0fb3]/u.test(it));
  const scripts = characters.filter((it) => it < '\uab00' && /[\u0e00-\u0fff\u1980-\u19ff\uaa80-\uaaff]/.test(it));
  const pairs = starts.flatMap((a) => scripts.filter((b) => block(a) === block(b) || a > '\u0f00').map((b) => a + b));
  const tibetan = ['\u0fb2\u0f71\u0f80', '\u0fb3\u0f71\u0f80'];
  return [...new Set([...decomposed, ...pairs, ...tibetan, 'l·', 'L·'])].filter((it) => isContraction(it, compare));
}

/** Those among the letters of the locale's script. */
export function localeContractions(tag: string, { characters, decomposed }: Repertoire, compare: Compare): string[] {
  const script = scriptOf(tag);
  const letters = [...characters, ...decomposed].filter((it) => it < '\u3100' && script.test(it.normalize()));
  const starts = [...letters.filter((it) => it < '\x80' || it >= '\u0370'), ...APOSTROPHES];
  const nexts = [...letters, ...APOSTROPHES, ...'·\u200c\u200d'];
  const joins = (a: string, b: string) => compare(a + b, a + SEPARATOR + b) !== 0 && (a + b).normalize('NFD') === a + b;
  const found = new Set([...decomposed, ...CHINESE_WORDS].filter((it) => isContraction(it, compare)));
  const add = (a: string, b: string) => joins(a, b) && found.add(a + b);
  const conjuncts = letters.filter((it) => VIRAMA.test(it)).flatMap((virama) => letters.map((it) => virama + it));
  for (const a of starts) {
    for (const b of nexts) add(a, b);
    for (const b of conjuncts) if (!found.has(a + b[0])) add(a, b);
  }
  // The loop also visits what it adds. Hungarian has `dz`, `dzs` and `ddzs`.
  for (const known of found) {
    if (known.length >= LONGEST || !script.test(known)) continue;
    for (const next of nexts) add(known, next);
    for (const start of starts) if (!found.has(start + known[0])) add(start, known);
  }
  return [...found];
}

function scriptOf(tag: string): RegExp {
  const { script = 'Latn' } = new Intl.Locale(tag).maximize();
  if (script === 'Jpan') return /^[\p{scx=Hira}\p{scx=Kana}]/u;
  // The letters of phonetics and of medieval texts are in no locale's contractions.
  if (['Latn', 'Hans', 'Hant', 'Kore'].includes(script)) return /^([A-Za-zÀ-ɏɔɛƆƐ]|[\u0300-\u0331])/u;
  return new RegExp(`^\\p{scx=${script}}`, 'u');
}
