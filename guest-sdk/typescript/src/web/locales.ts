// The engine has no locale data, and its `toLocale...` methods ignore their arguments. This refuses the arguments that
// would change the result. In a project that names its locales, intl/methods.ts then replaces all but the case mappings.

/** The languages whose case mappings differ from Unicode's default. */
const SPECIAL_CASING = ['az', 'aze', 'el', 'ell', 'hy', 'hye', 'lt', 'lit', 'tr', 'tur'];

/** Whether the engine's result is right for these arguments. */
type Honours = (locales: unknown, options: unknown) => boolean;

function isDefault(locales: unknown): boolean {
  return locales === undefined || (Array.isArray(locales) && locales.length === 0);
}

function given(options: unknown): [string, unknown][] {
  return Object.entries(options ?? {}).filter(([, value]) => value !== undefined);
}

const plain: Honours = (locales, options) => isDefault(locales) && given(options).length === 0;

/** A grain's local time is UTC. */
const utc: Honours = (locales, options) =>
  isDefault(locales) && given(options).every(([name, value]) => name === 'timeZone' && value === 'UTC');

const defaultCasing: Honours = (locales) => {
  const first: unknown = Array.isArray(locales) ? locales[0] : locales;
  if (typeof first !== 'string') return isDefault(locales);
  const [language = ''] = first.toLowerCase().split('-');
  return /^[a-z]{2,3}$/.test(language) && !SPECIAL_CASING.includes(language);
};

function refuse(name: string): never {
  const advice = name.endsWith('Case')
    ? 'a grain has only the default case mappings of Unicode'
    : 'this project has no locale data, so set `locales` in grain.toml';
  throw new RangeError(`\`${name}\` cannot honour this locale or these options: ${advice}`);
}

/** `position` is that of the parameter `locales`, which `options` follows. */
function guard(prototype: object, name: string, honours: Honours, position = 0): void {
  const original: (...args: unknown[]) => unknown = Reflect.get(prototype, name);
  // A method has the right name, and is not a constructor.
  const { [name]: value } = {
    [name](...args: unknown[]): unknown {
      if (args.length > position && !honours(args[position], args[position + 1])) refuse(name);
      return original.apply(this, args);
    },
  };
  Object.defineProperty(value, 'length', { value: original.length });
  Object.defineProperty(prototype, name, { value, writable: true, configurable: true });
}

export function guardLocales(): void {
  const typedArray = Object.getPrototypeOf(Uint8Array.prototype);
  for (const prototype of [Number.prototype, BigInt.prototype, Array.prototype, typedArray]) {
    guard(prototype, 'toLocaleString', plain);
  }
  for (const name of ['toLocaleString', 'toLocaleDateString', 'toLocaleTimeString']) guard(Date.prototype, name, utc);
  for (const name of ['toLocaleUpperCase', 'toLocaleLowerCase']) guard(String.prototype, name, defaultCasing);
  guard(String.prototype, 'localeCompare', plain, 1);
}
