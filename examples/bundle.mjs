// How an example's page is bundled. The client comes from its sources, through `paths` in tsconfig.json.

import { join } from 'node:path';

/**
 * @param {string} name The example.
 * @param {string} outdir Where its page goes.
 * @returns {import('esbuild').BuildOptions}
 */
export function bundleOptions(name, outdir) {
  const files = [`${name}/web/index.html`, `${name}/web/main.ts`, 'shared/style.css'];
  return {
    entryPoints: files.map((file) => join(import.meta.dirname, file)),
    entryNames: '[name]',
    loader: { '.html': 'copy' },
    bundle: true,
    format: 'esm',
    target: 'es2022',
    sourcemap: true,
    outdir,
  };
}
