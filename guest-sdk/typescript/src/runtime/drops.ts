// Turns the option `drops` into a tree that engine/load.c follows while it reads.

/** What is dropped below the members of an object: by their names, and below all others. */
export type Drops = [named: Record<string, Below>, other: Below];

/** A string is the declared path that drops the member itself. */
type Below = Drops | string | undefined;

export function compileDrops(declared: string[]): Drops | undefined {
  const steps = new Map(declared.map((path) => [path, path.split('.')]));
  const compiled = new Map<string, Drops>();
  const compile = (paths: string[], depth: number): Drops | undefined => {
    const key = JSON.stringify([depth, paths]);
    if (paths.length === 0 || compiled.has(key)) return compiled.get(key);
    const stepOf = (path: string) => steps.get(path)?.[depth] ?? '';
    const below = (name: string): Below => {
      const matching = paths.filter(
        (path) => [stepOf(path), `#${stepOf(path)}`].includes(name) || stepOf(path) === '*',
      );
      return matching.find((path) => steps.get(path)?.length === depth + 1) ?? compile(matching, depth + 1);
    };
    const names = paths.flatMap((path) => [stepOf(path), `#${stepOf(path)}`]);
    compiled.set(key, [Object.fromEntries(names.map((name) => [name, below(name)])), below('*')]);
    return compiled.get(key);
  };
  return compile(declared, 0);
}
