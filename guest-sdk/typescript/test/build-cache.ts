// Keeps builds between runs of the tests, in the directory that `GRANARY_TEST_BUILDS` names. The tests make hundreds, each of
// which takes over a second, and which depend only on the SDK and the project. The binary only hashes for them, and imports keys.

import { createHash } from 'node:crypto';
import fs from 'node:fs';
import path from 'node:path';

export interface Outcome {
  status: number | null;
  stderr: string;
}

/** Everything in the SDK that a build reads. */
const INPUTS = ['build', 'build.mjs', 'engine', 'package-lock.json', 'src'];
const MODULES = '.granary/modules';
const TSCONFIG = '.granary/tsconfig.json';

const seen = new Set<string>();
let current: string | undefined;

/** Calls `build`, unless an earlier run has built the same `inputs`. Then its files are copied into `project`. */
export function cached(sdk: string, project: string, inputs: unknown, build: () => Outcome): Outcome {
  const cache = process.env.GRANARY_TEST_BUILDS;
  const key = hash([JSON.stringify(inputs)]);
  // A test that builds the same project twice wants to compare the results.
  if (!cache || seen.has(key)) return build();
  seen.add(key);
  current ??= directoryOf(sdk, cache);
  const entry = path.join(current, key);
  const result = path.join(entry, 'result.json');
  if (!fs.existsSync(result)) {
    const outcome = build();
    // Only a success is certain to be the project's doing, and not that of a full disk or a signal.
    if (outcome.status === 0) store(entry, project, { ...outcome, sdk, project });
    return outcome;
  }
  const kept = JSON.parse(fs.readFileSync(result, 'utf8'));
  const moved = (text: string) => text.replaceAll(kept.project, project).replaceAll(kept.sdk, sdk);
  fs.cpSync(path.join(entry, 'modules'), path.join(project, MODULES), { recursive: true });
  fs.writeFileSync(path.join(project, TSCONFIG), moved(kept.tsconfig));
  return { status: 0, stderr: moved(kept.stderr) };
}

function store(entry: string, project: string, facts: object): void {
  const partial = fs.mkdtempSync(`${entry}-`);
  fs.cpSync(path.join(project, MODULES), path.join(partial, 'modules'), { recursive: true });
  const tsconfig = fs.readFileSync(path.join(project, TSCONFIG), 'utf8');
  fs.writeFileSync(path.join(partial, 'result.json'), JSON.stringify({ ...facts, tsconfig }));
  try {
    fs.renameSync(partial, entry);
  } catch (error) {
    // Another shard has stored the same build.
    if (!fs.existsSync(entry)) throw error;
    fs.rmSync(partial, { recursive: true });
  }
}

/** The directory for this version of the SDK. Those of other versions are deleted. */
function directoryOf(sdk: string, cache: string): string {
  const read = (file: string): (string | Buffer)[] => {
    const whole = path.join(sdk, file);
    if (!fs.statSync(whole).isDirectory()) return [file, fs.readFileSync(whole)];
    const names = fs.readdirSync(whole).sort();
    return names.flatMap((name) => read(path.join(file, name)));
  };
  const name = hash([process.version, ...INPUTS.flatMap(read)]);
  fs.mkdirSync(path.join(cache, name), { recursive: true });
  for (const other of fs.readdirSync(cache)) {
    if (other !== name) fs.rmSync(path.join(cache, other), { recursive: true, force: true });
  }
  return path.join(cache, name);
}

function hash(parts: (string | Buffer)[]): string {
  const digest = createHash('sha256');
  for (const part of parts) digest.update(`${Buffer.byteLength(part)}:`).update(part);
  return digest.digest('hex');
}
