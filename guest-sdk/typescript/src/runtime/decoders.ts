// Decoders with the results of those in ../schema.ts, whose common cases run in engine/decoder.c.

import { type Compile, compiler, type Decoder, type Schema, within } from '../schema.ts';
import { host, type Plan, type PlanKind } from './host.ts';

/** The JSON types, in the order of the parts of a plan `by_type`. */
const JSON_TYPES = [['null'], ['boolean'], ['string'], ['number', 'integer'], ['array'], ['object']];

/** The decoder changes its input, also when it throws. Its memory is never freed. */
export function nativeDecoder(root: Schema): Decoder {
  return run(new Planner(root).plan(root));
}

function run(plan: Plan): Decoder {
  return (json) => host.decode(plan, json, within);
}

class Planner {
  #compile: Compile;
  #defined = new Map<string, Decoder>();

  constructor(root: Schema) {
    this.#compile = compiler(root);
    for (const [name, schema] of Object.entries(root.$defs ?? {})) {
      this.#defined.set(`#/$defs/${name}`, run(this.plan(schema)));
    }
  }

  /** The fallback of a union's alternative is the union, so that a mismatch names all that is expected. */
  plan(schema: Schema, fallback = this.#compile(schema)): Plan {
    const { $ref, anyOf, type, minimum = 0, maximum = 0 } = schema;
    const [defined, js] = [this.#defined, schema['x-js']];
    const leaf = (kind: PlanKind, ...values: unknown[]) => host.plan(kind, fallback, [], values);
    if ($ref) return call((json) => defined.get($ref)?.(json));
    if (anyOf) return this.#union(anyOf, fallback);
    if (type === 'array') return this.#array(schema, fallback);
    if (type === 'object') return this.#object(schema, fallback);
    if (schema.enum) return host.plan('literal', fallback, [], schema.enum);
    if (type === 'null') return leaf('nothing', js ? undefined : null);
    if (js === 'Date') return leaf('date');
    if (js === 'bigint') {
      return leaf('bigint', schema.format === 'uint64' ? 0 : Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);
    }
    if (js) return call(fallback);
    return type === 'integer' ? leaf(type, minimum, maximum) : leaf(type ?? 'any');
  }

  #array(schema: Schema, fallback: Decoder): Plan {
    const { prefixItems = [], items = {}, minItems = 0, maxItems = Number.POSITIVE_INFINITY } = schema;
    const parts = [...prefixItems, items].map((item) => this.plan(item));
    const plan = host.plan('array', fallback, parts, [minItems, maxItems]);
    return schema['x-js'] ? call((json) => new Set(host.decode(plan, json, within) as unknown[])) : plan;
  }

  #object(schema: Schema, fallback: Decoder): Plan {
    const { properties = {}, required = [], additionalProperties: other } = schema;
    const keys = Object.keys(properties);
    if (!other && !schema['x-js']) {
      const parts = Object.values(properties).map((property) => this.plan(property));
      return host.plan('object', fallback, parts, [...keys, ...keys.map((key) => required.includes(key))]);
    }
    if (keys.length > 0 || schema['x-js'] === 'Map<number>') return call(fallback);
    const plan = host.plan('record', fallback, [this.plan(other ?? {})], []);
    return schema['x-js'] ? call((json) => new Map(Object.entries(host.decode(plan, json, within) as object))) : plan;
  }

  /** An alternative is decoded natively only if no other could fit, since a failed attempt changes the input. */
  #union(alternatives: Schema[], fallback: Decoder): Plan {
    const ambiguous = call(fallback);
    const planned = new Map<Schema, Plan>();
    const only = ([first, ...others]: Schema[]) => {
      if (!first || others.length > 0) return ambiguous;
      if (!planned.has(first)) planned.set(first, this.plan(first, fallback));
      return planned.get(first) as Plan;
    };
    const parts = JSON_TYPES.map((types) => {
      const fitting = alternatives.filter(({ type }) => !type || types.includes(type));
      const literals = (schema: Schema, key: string) => schema.properties?.[key]?.enum ?? [];
      const isTag = (key: string) => fitting.every((schema) => literals(schema, key).length > 0);
      const tag = fitting.length > 1 ? Object.keys(fitting[0]?.properties ?? {}).find(isTag) : undefined;
      if (tag === undefined) return only(fitting);
      const values = [...new Set(fitting.flatMap((schema) => literals(schema, tag)))];
      const tagged = values.map((value) => only(fitting.filter((schema) => literals(schema, tag).includes(value))));
      return host.plan('by_tag', fallback, tagged, [tag, ...values]);
    });
    return host.plan('by_type', fallback, parts, []);
  }
}

function call(decode: Decoder): Plan {
  return host.plan('call', decode, [], []);
}
