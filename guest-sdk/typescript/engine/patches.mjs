// The changes that the build makes to its copy of quickjs.c. They only call what hooks.h declares.

/**
 * The allocations that may collect garbage. At each of them all objects can be marked, and the code holds no pointer
 * to anything that only a weak table refers to, such as a hashed shape or an atom without a reference. Together they
 * are the start of every object and string, and the blocks whose size a script controls.
 */
const COLLECTING = [
  [
    'js_trigger_gc(ctx->rt, sizeof(JSObject) + sizeof(JSProperty) * sh->prop_size);\n    p = ',
    'js_malloc(ctx, sizeof(JSObject))',
  ],
  ['p = ', 'js_alloc_string_rt(ctx->rt, max_len, is_wide_char)'],
  ['str = ', 'js_realloc(s->ctx, s->str, sizeof(JSString) + (size << 1))'],
  ['new_str = ', 'js_realloc(s->ctx, s->str, new_size_bytes)'],
  ['r = ', 'js_malloc(ctx, sizeof(JSBigInt) + len * sizeof(js_limb_t))'],
  ['abuf->data = ', 'js_mallocz(ctx, max_int(len, 1))'],
  ['size_t size)\n{\n    return ', 'js_realloc_rt(rt, ptr, size)'],
  ['new_array_prop = ', 'js_realloc(ctx, p->u.array.u.values, sizeof(JSValue) * new_size)'],
  ['*new_prop;\n        new_prop = ', 'js_realloc(ctx, p->prop, sizeof(new_prop[0]) * new_size)'],
  ['old_sh = sh;\n        sh_alloc = ', 'js_malloc(ctx, get_shape_size(new_hash_size, new_size))'],
  ['tab_atom = ', 'js_malloc(ctx, sizeof(tab_atom[0]) * max_int(atom_count, 1))'],
  ['mr = ', 'js_malloc(ctx, sizeof(*mr))'],
  [
    'new_hash_table = ',
    'js_realloc(ctx, s->hash_table,\n                                sizeof(new_hash_table[0]) * new_hash_size)',
  ],
  ['new_hash = ', 'js_mallocz_rt(rt, sizeof(rt->atom_hash[0]) * new_hash_size)'],
  ['new_array = ', 'js_realloc_rt(rt, rt->atom_array, sizeof(*new_array) * new_size)'],
  // The work area of `sort`, and the backtracking stack of a regular expression.
  ['new_array = ', 'js_realloc(ctx, array, new_size * sizeof(*array))'],
  ['return ', 'js_realloc_rt(ctx->rt, ptr, size)'],
];

/** Each text, which must occur exactly once, and its replacement. */
export const PATCHES = [
  ...COLLECTING.map(([before, call]) => [`${before}${call};`, `${before}GRANARY_COLLECTING(${call});`]),
  // The other branch takes the shape off the collector's list while it allocates.
  [
    'if (new_hash_size != (sh->prop_hash_mask + 1)) {',
    'if (new_hash_size != (sh->prop_hash_mask + 1) || new_size > 256) {',
  ],
  // Keeps the atom slots that a collection freed while the array grew.
  ['start = rt->atom_size;', 'start = rt->atom_size; uint32_t freed = rt->atom_free_index;'],
  ['if (i == (new_size - 1))\n                next = 0;', 'if (i == (new_size - 1))\n                next = freed;'],
  [
    's->token.u.num.val = js_float64(strtod((const char *)p_start, NULL));',
    'if (JS_IsException(s->token.u.num.val = granary_json_number(s->ctx, p_start, p))) return -1;',
  ],
  ['val = s->token.u.num.val;\n        if (pr) {', 'val = js_dup(s->token.u.num.val);\n        if (pr) {'],
  [
    'JS_DefinePropertyValue(ctx, val, prop_name,\n                                                 prop_val, JS_PROP_C_W_E);',
    'granary_define(ctx, val, prop_name, prop_val);',
  ],
  [
    'if (string_buffer_init(s->ctx, b, 48))\n        goto fail;\n\n    p = *pp;',
    `if (JS_IsString(s->token.u.str.str = granary_json_string(s->ctx, pp))) {
        s->token.val = TOK_STRING;
        s->token.u.str.sep = '"';
        return 0;
    }
    if (string_buffer_init(s->ctx, b, 48))
        goto fail;
    p = *pp;`,
  ],
];

/**
 * @param {string} source
 * @returns {string}
 */
export function patch(source) {
  return PATCHES.reduce((text, [old = '', replacement = '']) => {
    const parts = text.split(old);
    if (parts.length !== 2) throw new Error(`quickjs.c has ${parts.length - 1} places for the patch of: ${old}`);
    return parts.join(replacement);
  }, source);
}
