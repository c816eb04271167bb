// The compiler options of a build: the project's own, and those that grains depend on.

import fs from 'node:fs';
import path from 'node:path';

export const TSCONFIG = '.granary/tsconfig.json';

export function writeTsconfig(script: string, sdk: string): void {
  const own = ['tsconfig.json', 'jsconfig.json'].find((file) => fs.existsSync(file));
  const defaults = {
    target: 'es2023',
    lib: ['es2024', 'webworker'],
    module: 'preserve',
    paths: { 'granary-sdk': [path.join(sdk, 'src/index.ts')] },
  };
  const compilerOptions = {
    ...(own ? {} : defaults),
    experimentalDecorators: true,
    // An upgrade needs every declared field to exist.
    useDefineForClassFields: true,
    // Otherwise the types would not say what may be null.
    strictNullChecks: true,
    allowJs: true,
    allowImportingTsExtensions: true,
    noEmit: true,
  };
  const include = [path.resolve(path.dirname(script), '**/*.d.ts')];
  const config = { extends: own && `../${own}`, compilerOptions, files: [path.resolve(script)], include };
  fs.writeFileSync(TSCONFIG, JSON.stringify(config, null, 2));
}
