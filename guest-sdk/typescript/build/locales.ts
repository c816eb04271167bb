// The project's `locales`, which `granary build` reads from grain.toml, and the packages that have their data.

import fs from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';

/** The versions that the tests run. intl.ts repacks their data, so it depends on more than their public interface. */
export const FORMATJS = {
  datetimeformat: '8.2.2',
  listformat: '9.1.3',
  numberformat: '10.2.1',
  pluralrules: '7.2.1',
  relativetimeformat: '13.0.5',
};
export type Package = keyof typeof FORMATJS;

/** Packages such as luxon compute with time zones by formatting in this locale, whatever the application's is. */
const ALWAYS = 'en-US';

export interface Locale {
  /** The name of FormatJS's data files. */
  tag: string;
  /** The tags that select it, such as `de` and `de-DE`. */
  spellings: string[];
}

export interface Locales {
  default: string;
  all: Locale[];
  /** The path of a file in one of the packages. */
  file(name: Package, file: string): string;
}

/** `undefined` if the project has named none. */
export function readLocales(): Locales | undefined {
  const named = (JSON.parse(process.env.GRANARY_LOCALES || '[]') as string[]).map(canonical);
  if (named[0] === undefined) return undefined;
  const directories = findPackages();
  const file = (name: Package, file: string) => path.join(directories.get(name) as string, file);
  const byTag = new Map<string, Locale>();
  // A tag with data of its own uses that: `ar-EG` has other digits than `ar`, although Egypt is its likely region.
  const dataOf = (name: string) =>
    spellingsOf(name).find((it) => fs.existsSync(file('numberformat', `locale-data/${it}.js`)));
  for (const name of [...named, ALWAYS]) {
    const tag = dataOf(name);
    if (!tag) throw new Error(`there is no data for the locale \`${name}\`: check \`locales\` in grain.toml`);
    const spellings = [...(byTag.get(tag)?.spellings ?? []), ...spellingsOf(name).filter((it) => dataOf(it) === tag)];
    byTag.set(tag, { tag, spellings: [...new Set(spellings)] });
  }
  return { default: named[0], all: [...byTag.values()], file };
}

function canonical(name: string): string {
  try {
    const { baseName } = new Intl.Locale(name);
    if (Intl.getCanonicalLocales(name)[0] === baseName) return baseName;
  } catch {
    // The message below says more than Node.js's.
  }
  throw new Error(
    `invalid locale \`${name}\` in grain.toml: expected a tag like \`de\` or \`en-GB\`, without extensions`,
  );
}

/** This tag, and those with the same likely script and region: `de` for `de-DE`, but not for `de-AT`. */
function spellingsOf(name: string): string[] {
  const { language, script, region, baseName } = new Intl.Locale(name).maximize();
  const all = [[language, script, region], [language, region], [language], [language, script]];
  const tags = new Set([name, ...all.map((parts) => parts.filter(Boolean).join('-'))]);
  return [...tags].filter((tag) => new Intl.Locale(tag).maximize().baseName === baseName);
}

function findPackages(): Map<string, string> {
  const { resolve } = createRequire(path.resolve('package.json'));
  const directories = new Map<string, string>();
  const lacking: string[] = [];
  for (const [name, tested] of Object.entries(FORMATJS)) {
    const full = `@formatjs/intl-${name}`;
    const directory = resolve
      .paths(full)
      ?.map((it) => path.join(it, full))
      .find(fs.existsSync);
    const version: string = directory ? JSON.parse(fs.readFileSync(`${directory}/package.json`, 'utf8')).version : '';
    if (!directory || version.split('.')[0] !== tested.split('.')[0]) {
      lacking.push(`${full}@${tested}`);
      continue;
    }
    if (version !== tested) console.error(`warning: \`Intl\` is tested with ${full} ${tested}, not ${version}`);
    directories.set(name, fs.realpathSync(directory));
  }
  if (lacking.length === 0) return directories;
  throw new Error(
    `\`locales\` in grain.toml needs packages that are missing or of another major version: run \`npm install --save-dev --save-exact ${lacking.join(' ')}\``,
  );
}
