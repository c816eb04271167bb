// Fields for a method's arguments, made from their JSON Schemas.

import { element } from './dom.js';

/** The kind of field that fits a schema. What has no simple field is written as JSON. */
function kind(schema) {
  const types = [schema.type].flat().filter((type) => type !== 'null');
  if (schema.enum?.every((value) => typeof value === 'string')) return 'choice';
  if (types.length !== 1 || schema.$ref || schema.anyOf || schema.oneOf) return 'json';
  return { string: 'text', integer: 'number', number: 'number', boolean: 'boolean' }[types[0]] ?? 'json';
}

function field(id, schema, isRequired) {
  const options = (values) => [...(isRequired ? [] : ['']), ...values].map((value) => element('option', {}, value));
  switch (kind(schema)) {
    case 'choice': return element('select', { id }, options(schema.enum));
    case 'boolean': return element('select', { id }, options(['false', 'true']));
    case 'number': return element('input', { id, inputmode: 'decimal', autocomplete: 'off', required: isRequired });
    case 'text': return element('input', { id, autocomplete: 'off' });
    default: return element('textarea', { id, rows: 3, spellcheck: 'false', placeholder: 'JSON', required: isRequired });
  }
}

/** The field's value as JSON; `null` leaves an optional argument out. Numbers keep all their digits. */
function read(schema, isRequired, text) {
  const isText = ['text', 'choice'].includes(kind(schema));
  if (text === '' && !(isText && isRequired)) return null;
  if (isText) return JSON.stringify(text);
  JSON.parse(text);
  return text;
}

/** Returns the fields of a method, and `args`, which gives their values as one JSON object in a text. */
export function schemaForm(method) {
  const fields = method.params.map((param) => {
    const isRequired = param.required !== false;
    const id = `argument-${param.name}`;
    const input = field(id, param.schema === true ? {} : param.schema, isRequired);
    const label = element('label', { for: id }, isRequired ? param.name : `${param.name} (optional)`);
    return { param, isRequired, input, shown: element('p', { class: 'field' }, label, input) };
  });
  const args = () => {
    const given = fields.flatMap(({ param, isRequired, input }) => {
      let value;
      try {
        value = read(param.schema === true ? {} : param.schema, isRequired, input.value);
      } catch {
        input.focus();
        throw new Error(`${param.name} is not valid JSON`);
      }
      return value === null ? [] : [`${JSON.stringify(param.name)}: ${value}`];
    });
    return `{${given.join(', ')}}`;
  };
  return { fields: fields.map(({ shown }) => shown), args };
}
