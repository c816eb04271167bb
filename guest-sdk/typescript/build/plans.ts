// Decides what goes into the module of each grain type. Nothing that is specific to another type may get in needlessly.

import fs from 'node:fs';
import type { Callee, Setup } from '../src/runtime/handler.ts';
import type { Schema, Signatures } from '../src/schema.ts';
import { findBlobUses, linesOfUses, refuseNestedLogs } from './blobs.ts';
import type { Selection } from './bundle.ts';
import { classKey, type GrainClass, topLevelClasses } from './classes.ts';
import { anchorsOf, type Isolated, Isolation } from './isolation.ts';
import { symbolOfClass } from './private-packages.ts';
import type { Declarations } from './signatures.ts';
import { applyEdits } from './sources.ts';
import { StateReader } from './state.ts';
import { LOOKUPS } from './statements.ts';
import { findSerializable, findUncarried } from './uncarried.ts';
import { findResetVariables } from './variables.ts';

export interface ModulePlan {
  setup: Omit<Setup, 'sources' | 'origins' | 'usesBlobs'>;
  selection: Selection;
  warnings: string[];
}

export function planModules(declarations: Declarations): ModulePlan[] {
  const { program, origins, files, grains, hidden } = declarations;
  const { checker } = origins;
  const { strict = true, strictPropertyInitialization = strict, checkJs = false } = program.getCompilerOptions();
  const strictness = { initializesFields: strictPropertyInitialization, checksJs: checkJs };
  const isolation = new Isolation(origins, files, [...grains.keys()]);
  const serializable = findSerializable(origins, files);
  const resets = findResetVariables(origins, files, isolation.grains);
  const blobUses = findBlobUses(origins, files);
  const classes = files
    .flatMap(topLevelClasses)
    .flatMap(([, node]) => symbolOfClass(checker, node) ?? [])
    .filter((symbol) => !isolation.grains.some((grain) => grain.symbol === symbol))
    .map((symbol) => checker.getDeclaredTypeOfSymbol(symbol));
  return [...grains].map(([grain, signatures]) => {
    const reader = new StateReader(origins, strictness);
    const state = reader.read(checker.getDeclaredTypeOfSymbol(grain.symbol), classes);
    refuseNestedLogs(reader, checker.getDeclaredTypeOfSymbol(grain.symbol));
    const isolated = isolation.isolate(grain, ({ symbol }) =>
      [...reader.sources.values()].some((source) => source.symbol === symbol),
    );
    const callees = [...grains].flatMap(([other, its]) => calleeOf(other, its, other === grain, isolated));
    const stubs = [...isolated.stubs.keys()].map(({ node }) => classKey(node));
    const classFields = Object.fromEntries(
      Object.entries(declarations.classFields).filter(([key]) => !stubs.includes(key)),
    );
    const edited = files.flatMap((file): [string, string][] => {
      const edits = [...(isolated.edits.get(file) ?? []), ...(hidden.edits.get(file) ?? [])];
      return edits.length > 0 ? [[fs.realpathSync(file.fileName), applyEdits(file.text, edits)]] : [];
    });
    return {
      setup: { grain: signatures, state, callees, classFields, packageClasses: hidden.packageClasses },
      selection: {
        exports: callees.flatMap((callee) => ('exported' in callee ? callee.exported : [])),
        replaced: new Map(edited),
        blobUses: linesOfUses(
          blobUses,
          [...isolated.stubs.keys()].map(({ node }) => node),
        ),
        anchors: anchorsOf(isolated),
      },
      warnings: [...findUncarried(grain, reader, serializable), ...resets],
    };
  });
}

function calleeOf(grain: GrainClass, signatures: Signatures, isOwn: boolean, isolated: Isolated): Callee[] {
  const methods = signatures.methods
    .filter(({ name }) => isOwn || isolated.mayCall(name))
    .map(({ name, params, result }) => ({
      name,
      params: params.map((param) => param.name),
      result: withoutDocs(result),
    }));
  const result = signatures.methods.find(({ name }) => name === signatures.rowMethod)?.result;
  const row = result && (isOwn || LOOKUPS.some(isolated.mayCall)) ? withoutDocs(result) : undefined;
  const name = isolated.stubs.get(grain);
  if (name === undefined) return [{ exported: grain.exported, methods, row }];
  return methods.length > 0 || row ? [{ name, methods, row }] : [];
}

/** A property with one of these names has a schema as its value. */
function withoutDocs(schema: Schema): Schema {
  const isDoc = (key: string, value: unknown) => ['title', 'description'].includes(key) && typeof value === 'string';
  return JSON.parse(JSON.stringify(schema, (key, value) => (isDoc(key, value) ? undefined : value)));
}
