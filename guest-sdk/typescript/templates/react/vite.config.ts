import react from '@vitejs/plugin-react';
import { defineConfig } from 'vite';

import { granary } from './vendor/granary-client/src/vite.ts';

export default defineConfig({
  root: 'web',
  build: { outDir: '../dist', emptyOutDir: true },
  plugins: [react(), granary({ types: 'web/grains.ts' })],
});
