// The changes that the build makes to its copy of quickjs.c. They call what hooks.h, heap.h, jobs.h and utf8.h declare.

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

/** Calls through QuickJS's table of allocator functions, which are slow in WebAssembly, and the direct ones. */
const DIRECT = [
  ['static no_inline void *arena_malloc_large(', 'static inline void *arena_malloc_large('],
  ['b = rt->mf.js_malloc(rt->malloc_state.opaque,', 'b = malloc('],
  ['nb = rt->mf.js_realloc(rt->malloc_state.opaque, b,', 'nb = realloc(b,'],
  ['rt->mf.js_free(rt->malloc_state.opaque, b);', 'free(b);'],
  ['rt->mf.js_malloc_usable_size(b);', 'granary_block_size(b);'],
];

/** Fewer cache misses in the table of property names, for objects with many keys. */
const ATOMS = [
  ['#define JS_ATOM_COUNT_RESIZE(n) ((n) * 2)', '#define JS_ATOM_COUNT_RESIZE(n) (n)'],
  // Rehashes in the order of the array, which is mostly that of the heap. Symbols are not in the table.
  [
    `for(i = 0; i < rt->atom_hash_size; i++) {
        h = rt->atom_hash[i];
        while (h != 0) {
            p = rt->atom_array[h];
            hash_next1 = p->hash_next;`,
    `for(i = 0; i < rt->atom_size; i++) {
        p = rt->atom_array[h = i];
        if (!atom_is_free(p) && p->atom_type != JS_ATOM_TYPE_SYMBOL) {
            hash_next1 = 0;`,
  ],
  // Frees the newest first, which are at the heads of their chains.
  [
    'for(i = 0; i < sh->prop_count; i++) {\n        JS_FreeAtomRT(rt, pr->atom);\n        pr++;',
    'for(i = sh->prop_count; i > 0; i--) {\n        JS_FreeAtomRT(rt, pr[i - 1].atom);',
  ],
];

/** Every change of a reference count, by the name of its variable, with the number of its places. hooks.h says why. */
const COUNTS = [
  ...Object.entries({ p: 8, var_ref: 6, b: 1, ctx: 1, gc_obj: 1, s: 1, sh: 1, 'sf->cur_gc_obj': 1 }).map(
    ([name, places]) => [`JS_REF_COUNT(${name})++`, `granary_increment(&JS_REF_COUNT(${name}))`, places],
  ),
  ...Object.entries({ p: 2, ctx: 1, m: 1, s: 1, sh: 1, str: 1, var_ref: 1 }).map(([name, places]) => [
    `--JS_REF_COUNT(${name})`,
    `granary_decrement(&JS_REF_COUNT(${name}))`,
    places,
  ]),
  ...['p', 'str'].map((name) => [`JS_REF_COUNT(${name})--`, `granary_decrement(&JS_REF_COUNT(${name}))`]),
];

const LAST_JOB = 'list_entry(ctx->rt->job_list.prev, JSJobEntry, link)';

/**
 * Promise reactions and jobs remember their owner, whether they are foreign code, and whether one callback handles both
 * outcomes. Jobs also remember their mark, functions and objects their creator, and code its origin.
 */
const OWNERS = [
  [
    'JSJobFunc *job_func;\n    int argc;',
    'JSJobFunc *job_func;\n    int argc;\n    bool is_marked, is_for_both;\n    uint8_t is_foreign;\n    int64_t owner;',
  ],
  [
    'e->job_func = job_func;',
    `e->job_func = job_func; e->owner = granary_owner; e->is_marked = granary_mark; e->is_for_both = false;
    e->is_foreign = granary_in_foreign_code;`,
  ],
  [
    '} JSPromiseReactionData;',
    'int64_t owner : 61; uint64_t is_for_both : 1, is_foreign : 2; } JSPromiseReactionData;',
  ],
  [
    'rd->handler = js_dup(handler);',
    `rd->handler = js_dup(handler); rd->owner = granary_owner; rd->is_foreign = granary_in_foreign_code;
        rd->is_for_both = resolve_reject[0] == resolve_reject[1];`,
  ],
  [
    'args[4] = value;\n        JS_EnqueueJob(ctx, promise_reaction_job, 5, args);',
    `args[4] = value;
        if (!JS_EnqueueJob(ctx, promise_reaction_job, 5, args)) {
            ${LAST_JOB}->owner = rd->owner;
            ${LAST_JOB}->is_foreign = rd->is_foreign;
            ${LAST_JOB}->is_for_both = rd->is_for_both;
        }`,
  ],
  [
    'args[4] = s->promise_result;\n        JS_EnqueueJob(ctx, promise_reaction_job, 5, args);',
    `args[4] = s->promise_result;
        if (!JS_EnqueueJob(ctx, promise_reaction_job, 5, args)) ${LAST_JOB}->is_for_both = rd->is_for_both;`,
  ],
  [
    'goto not_a_function;\n        }\n    }\n    p = JS_VALUE_GET_OBJ(func_obj);',
    `goto not_a_function; } }
    p = JS_VALUE_GET_OBJ(func_obj);
    if ((js_class_has_bytecode(p->class_id) || p->class_id == JS_CLASS_BOUND_FUNCTION) &&
        (p->u.func.creator || granary_owner) && !(flags & GRANARY_ENTERED)) {
        uint8_t was_foreign = granary_in_foreign_code;
        granary_in_foreign_code = granary_enter(func_obj, this_obj);
        if (granary_in_foreign_code != was_foreign) {
            JSValue result = JS_CallInternal(caller_ctx, func_obj, this_obj, new_target, argc, argv, flags | GRANARY_ENTERED);
            granary_in_foreign_code = was_foreign;
            return result;
        }
    }`,
  ],
  ['/* stop backtrace on this function */', 'uint8_t origin : 2;'],
  // The field fits into the union's padding.
  ["JSObject *home_object; /* for 'super' access */", 'JSObject *home_object; uint32_t creator;'],
  [
    'p->u.func.function_bytecode = b;\n    p->u.func.home_object = NULL;',
    'p->u.func.function_bytecode = b; p->u.func.home_object = NULL; p->u.func.creator = granary_creator();',
  ],
  ['p->u.bound_function = bf;', 'p->u.bound_function = bf; p->u.func.creator = granary_creator();'],
  // jobs.c reads an object's creator from these two places.
  ['uint16_t class_id; /* see JS_CLASS_x */', 'uint8_t creator_high : 7; uint16_t class_id;'],
  [
    'p->class_id = class_id;\n    p->extensible = true;',
    `p->class_id = class_id; p->extensible = true;
    js_rc(p)->block_size_idx = granary_owner >> 1; p->creator_high = granary_owner >> 9;`,
  ],
];

/** Each text, its replacement, and how often it must occur if not once. */
export const PATCHES = [
  ...COLLECTING.map(([before, call]) => [`${before}${call};`, `${before}GRANARY_COLLECTING(${call});`]),
  ...DIRECT,
  ...ATOMS,
  ...COUNTS,
  ...OWNERS,
  // WebAssembly has no computed `goto`, so each instruction would load its label from a table and then switch on that.
  ['#define DIRECT_DISPATCH  1', '#define DIRECT_DISPATCH 0'],
  // The interpreter's own frame is too small beside its native one, even with the padding of padding.h.
  ['size_t alloca_size;', 'size_t alloca_size; char padding[112]; char *volatile padded = padding;'],
  [
    'memcpy(abuf->data, src_abuf->data + ta->offset, abuf->byte_length);',
    'memcpy(abuf->data, src_abuf->data + ta->offset, abuf->byte_length); if (granary_copied(ctx, src_obj, obj)) goto fail;',
  ],
  [
    'src_len << shift);\n            goto done;\n        }',
    `src_len << shift); if (granary_copied(ctx, src_obj, dst)) goto fail; goto done; }
        if (granary_copied(ctx, src_obj, dst)) goto fail;`,
  ],
  [
    'abuf = p->u.array_buffer;\n            if (JS_ToIndex(ctx, &offset, argv[1]))',
    `if (size_log2 > 0 && granary_copied(ctx, argv[0], JS_UNDEFINED)) return JS_EXCEPTION;
            abuf = p->u.array_buffer; if (JS_ToIndex(ctx, &offset, argv[1]))`,
  ],
  [
    'abuf = js_get_array_buffer(ctx, buffer);\n    if (!abuf)\n        return JS_EXCEPTION;\n    offset = 0;',
    `abuf = js_get_array_buffer(ctx, buffer);
    if (!abuf || granary_copied(ctx, buffer, JS_UNDEFINED)) return JS_EXCEPTION; offset = 0;`,
  ],
  // `charCodeAt`, and `codePointAt`, which has moved past the character.
  [
    'c = string_get(p, idx);\n        ret = js_int32(c);',
    `c = string_get(p, idx);
        ret = (c == '.' || p->len == 1) && granary_read_code(ctx, val, idx) ? JS_EXCEPTION : js_int32(c);`,
  ],
  [
    'c = string_getc(p, &idx);\n        ret = js_int32(c);',
    `c = string_getc(p, &idx);
        ret = (c == '.' || p->len == 1) && granary_read_code(ctx, val, idx - 1) ? JS_EXCEPTION : js_int32(c);`,
  ],
  [
    'for (pos = 0; pos < len; pos++) {\n            count += src[pos] >> 7;',
    `if (len >= 64) count = granary_utf8_length(granary_units(val)) - len;
        else for (pos = 0; pos < len; pos++) {
            count += src[pos] >> 7;`,
  ],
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
    'if (!JS_IsUndefined(jsc->replacer_func)) {',
    `if (!JS_IsUndefined(jsc->replacer_func) &&
        (JS_VALUE_GET_PTR(jsc->replacer_func) != granary_instance_replacer ||
         (JS_IsObject(val) && JS_VALUE_GET_OBJ(val)->class_id != JS_CLASS_ARRAY &&
          JS_VALUE_GET_OBJ(val)->shape->proto != JS_VALUE_GET_OBJ(ctx->class_proto[JS_CLASS_OBJECT])))) {`,
  ],
  // Half of all tokens are punctuation, which needs no call. With no space before it, its line and column stay.
  [
    'static JSValue json_parse_value(JSParseState *s, JSONParseRecord *pr)\n{',
    `static inline __attribute__((always_inline)) int json_next_token_inline(JSParseState *s) {
        uint8_t c = *s->buf_ptr;
        if (c != ':' && c != ',' && (c | 0x20) != '{' && (c | 0x20) != '}') return json_next_token(s);
        if (s->token.val < 0) json_free_token(s, &s->token);
        s->token.val = c;
        s->token.ptr = s->last_ptr = s->buf_ptr++;
        return 0;
    }
    static JSValue json_parse_value(JSParseState *s, JSONParseRecord *pr)
    {
    #define json_next_token json_next_token_inline`,
  ],
  [
    'static JSValue JS_ParseJSON_internal(JSContext *ctx, const char *buf, size_t buf_len,',
    '#undef json_next_token\nstatic JSValue JS_ParseJSON_internal(JSContext *ctx, const char *buf, size_t buf_len,',
  ],
  [
    'prop_name = JS_ValueToAtom(ctx, s->token.u.str.str);\n                        if',
    'prop_name = JS_NewAtomStr(ctx, JS_VALUE_GET_STRING(js_dup(s->token.u.str.str)));\n                        if',
  ],
  [
    'goto fail;\n                    ret = JS_DefinePropertyValueUint32(ctx, val, idx, el, JS_PROP_C_W_E);',
    'goto fail;\n                    ret = add_fast_array_element(ctx, JS_VALUE_GET_OBJ(val), el, 0);',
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
  return PATCHES.reduce((text, [old = '', replacement = '', places = 1]) => {
    const parts = text.split(`${old}`);
    const found = parts.length - 1;
    if (found !== places) throw new Error(`quickjs.c has ${found} places for the patch of: ${old}`);
    return parts.join(`${replacement}`);
  }, source);
}
