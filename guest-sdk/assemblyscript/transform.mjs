// The compiler transform that turns the entry file into a grain. It generates the type's description, the method
// dispatcher, the code that saves and loads the fields, and the exports that the host calls. `granary.ts` has the rest.
//
// Generated code is appended to the classes and the file, so that line numbers in error messages stay correct.

import { CommonFlags, NodeKind, SourceKind } from "assemblyscript";
import { Transform } from "assemblyscript/transform";

const SDK = "sdk/granary";
const HANDLER = "granary:grain/handler@0.1.0#";
const EXPORTS = ["describe", "call", "save", "load", "check", "realloc", "end"];

export default class extends Transform {
  constructor() {
    super();
    const options = this.program.options;
    options.globalAliases ??= new Map();
    options.globalAliases.set("abort", `${SDK}/abi_abort`).set("seed", `${SDK}/abi_seed`);
  }

  afterParse(parser) {
    const isEntry = ({ sourceKind, normalizedPath }) =>
      sourceKind == SourceKind.UserEntry && !normalizedPath.startsWith("~");
    const source = parser.sources.find(isEntry);
    const classes = source.statements.filter(({ kind }) => kind == NodeKind.ClassDeclaration);
    if (!classes.length) throw Error(`${source.normalizedPath} must declare a grain class`);

    let text = source.text;
    for (const type of classes.toReversed()) {
      const end = type.range.end - 1;
      text = text.slice(0, end) + fieldsOf(type) + text.slice(end);
    }
    text += serve(classes[0], source.normalizedPath);

    parser.sources.splice(parser.sources.indexOf(source), 1);
    parser.donelog.delete(source.internalPath);
    parser.parseFile(text, source.normalizedPath, true);
  }

  afterCompile(module) {
    for (const name of EXPORTS) module.removeExport(`abi_${name}`);
    module.addFunctionExport(`${SDK}/abi_realloc`, "cabi_realloc");
    for (const name of EXPORTS.slice(0, 5)) {
      module.addFunctionExport(`${SDK}/abi_${name}`, HANDLER + name);
      module.addFunctionExport(`${SDK}/abi_end`, `cabi_post_${HANDLER}${name}`);
    }
  }
}

/** Methods that write a class's fields as JSON and read them. */
function fieldsOf({ members }) {
  const isField = ({ kind, flags }) => kind == NodeKind.FieldDeclaration && !(flags & CommonFlags.Static);
  const fields = members.filter(isField).map(({ name, type }) => ({ name: name.text, type: type.range }));
  const save = fields.map(({ name }, i) => `'${i ? "," : ""}"${name}":' + __json(this.${name}).text + `).join("");
  const load = fields.map(({ name, type }) => `this.${name} = from.field<${type}>("${name}", this.${name});`).join(" ");
  return ` __save(): string { return "{" + ${save}"}"; } __load(from: __Parsed): void { ${load} } `;
}

/** The statements that hand the grain over to the SDK. */
function serve(grain, path) {
  const hidden = CommonFlags.Static | CommonFlags.Private | CommonFlags.Protected | CommonFlags.Constructor;
  const methods = grain.members.filter(({ kind, flags }) => kind == NodeKind.MethodDeclaration && !(flags & hidden));
  const description = {
    edition: 3,
    name: path.replace(/^.*\/|\.ts$/g, ""),
    doc: docOf(grain),
    durability: "committed",
    // As in `@durability("relaxed")`.
    ...Object.fromEntries((grain.decorators ?? []).map(({ name, args }) => [name.text, args[0].value])),
    methods: methods.map(describe),
  };
  const calls = methods.map(({ name: { text: name }, signature: { parameters, returnType } }) => {
    const args = parameters.map(({ name, type }, i) => `__argument<${type.range}>(args, ${i}, "${name.text}")`);
    const call = `__grain.${name}(${args.map((_, i) => `_${i}`)})`;
    return `if (method == "${name}") {
  ${args.map((arg, i) => `const _${i} = ${arg};`).join(" ")}
  if (__isRefused()) return "";
  ${isVoid(returnType) ? `${call}; return "null";` : `return __json(${call}).text;`}
}`;
  });
  return `
import {
  json as __json, Parsed as __Parsed, argument as __argument, isRefused as __isRefused, serve as __serve,
} from "./${SDK}";
export { ${EXPORTS.map((name) => `abi_${name}`)} } from "./${SDK}";
const __grain = new ${grain.name.text}();
__serve(
  ${JSON.stringify(JSON.stringify(description))},
  (method: string, args: __Parsed): string => { ${calls.join("\n")} return ""; },
  (): string => __grain.__save(),
  (saved: __Parsed): void => { __grain.__load(saved); },
);`;
}

function describe(method) {
  const { parameters, returnType } = method.signature;
  const has = (mark) => method.decorators?.some(({ name }) => name.text == mark) ?? false;
  return {
    name: method.name.text,
    doc: docOf(method),
    kind: has("read") ? "read" : "write",
    visibility: has("internal") ? "internal" : "public",
    non_atomic: has("nonAtomic"),
    params: parameters.map(({ name, type }) => ({
      name: name.text,
      schema: schemaOf(type.range.toString()),
      required: !type.isNullable,
    })),
    result: isVoid(returnType) ? { type: "null" } : schemaOf(returnType.range.toString()),
    error: null,
  };
}

const isVoid = (type) => type.range.toString() == "void";

/** The comment before a class or method. */
function docOf({ range: { source, start } }) {
  const comment = /\/\*\*((?:(?!\*\/)[^])*)\*\/\s*(?:(?:@\w+(?:\([^)]*\))?|export|public)\s*)*$/;
  return (source.text.slice(0, start).match(comment)?.[1] ?? "").replace(/^\s*\* ?/gm, "").trim();
}

/** The JSON Schema of a type, given as it is written. */
function schemaOf(type) {
  const maybe = type.match(/^(.*?)\s*\|\s*null$/);
  if (maybe) return { anyOf: [schemaOf(maybe[1]), { type: "null" }] };
  const list = type.match(/^Array<(.*)>$|^(.*)\[\]$/);
  if (list) return { type: "array", items: schemaOf(list[1] ?? list[2]) };
  const whole = type.match(/^([iu])(8|16|32|64)$/);
  if (whole?.[1] == "i") return { type: "integer", format: `int${whole[2]}` };
  if (whole) return { type: "integer", format: `uint${whole[2]}`, minimum: 0 };
  const plain = { bool: "boolean", f32: "number", f64: "number", string: "string" }[type];
  return plain ? { type: plain } : true;
}
