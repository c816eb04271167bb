// The functions of syntax.h.

#include <string.h>

#include "hooks.h"
#include "json.h"
#include "syntax.h"

typedef struct {
    const uint8_t *at, *end;
    bool is_too_deep;
} Validator;

// Zero at the end, which no token contains.
static uint8_t peek(const Validator *v) { return v->at < v->end ? *v->at : 0; }
static bool take(Validator *v, uint8_t byte) { return peek(v) == byte && ++v->at; }
static bool is_digit(uint8_t byte) { return byte >= '0' && byte <= '9'; }

static void take_space(Validator *v) {
    for (uint8_t byte; (byte = peek(v)) == ' ' || byte == '\n' || byte == '\r' || byte == '\t';) v->at++;
}

static bool take_word(Validator *v, const char *word) {
    while (*word && take(v, *word)) word++;
    return !*word;
}

static bool take_digits(Validator *v) {
    const uint8_t *start = v->at;
    while (is_digit(peek(v))) v->at++;
    return v->at > start;
}

static bool take_number(Validator *v) {
    take(v, '-');
    if (!take(v, '0') && !take_digits(v)) return false;
    if (take(v, '.') && !take_digits(v)) return false;
    if (!take(v, 'e') && !take(v, 'E')) return true;
    if (!take(v, '+')) take(v, '-');
    return take_digits(v);
}

static bool take_escape(Validator *v) {
    if (!take(v, 'u')) return peek(v) && strchr("\"\\/bfnrt", peek(v)) && ++v->at;
    for (int i = 0; i < 4; i++, v->at++) {
        uint8_t lower = peek(v) | 0x20;
        if (!is_digit(peek(v)) && (lower < 'a' || lower > 'f')) return false;
    }
    return true;
}

static bool take_string(Validator *v) {
    if (!take(v, '"')) return false;
    for (;;) {
        const uint8_t *at = v->at, *end = v->end;
        while (at < end && *at >= ' ' && *at != '"' && *at != '\\') at++;
        v->at = at;
        if (take(v, '"')) return true;
        if (!take(v, '\\') || !take_escape(v)) return false;
    }
}

static bool take_value(Validator *v, uint32_t depth) {
    take_space(v);
    uint8_t first = peek(v);
    if (first == '"') return take_string(v);
    if (first == 't' || first == 'f') return take_word(v, first == 't' ? "true" : "false");
    if (first == 'n') return take_word(v, "null");
    if (first != '[' && first != '{') return take_number(v);
    if ((v->is_too_deep = depth == NESTING_LIMIT)) return false;
    uint8_t last = first == '[' ? ']' : '}';
    v->at++;
    take_space(v);
    if (take(v, last)) return true;
    do {
        take_space(v);
        if (first == '{' && !(take_string(v) && (take_space(v), take(v, ':')))) return false;
        if (!take_value(v, depth + 1)) return false;
        take_space(v);
    } while (take(v, ','));
    return take(v, last);
}

const uint8_t *granary_find_syntax_error(const uint8_t *start, const uint8_t *end, bool *is_too_deep) {
    Validator v = {start, end};
    bool is_valid = take_value(&v, 0) && (take_space(&v), v.at == end);
    *is_too_deep = v.is_too_deep;
    return is_valid ? NULL : v.at;
}

static uint8_t *skip_string(uint8_t *at) {
    for (at++; *at != '"'; at++) {
        if (*at == '\\') at++;
    }
    return at + 1;
}

// Setting bit 5 turns square brackets into braces.
uint8_t *granary_skip_value(uint8_t *at) {
    if (*at == '"') return skip_string(at);
    if ((*at | 0x20) != '{') {
        while (*at > ' ' && *at != ',' && (*at | 0x20) != '}') at++;
        return at;
    }
    for (uint32_t depth = 0;;) {
        if (*at == '"') {
            at = skip_string(at);
            continue;
        }
        uint8_t folded = *at++ | 0x20;
        if (folded == '{') depth++;
        else if (folded == '}' && --depth == 0) return at;
    }
}

bool granary_next_item(uint8_t **position, bool is_first) {
    uint8_t *at = granary_skip_space(*position);
    if (is_first || *at == ',') at = granary_skip_space(at + 1);
    bool is_end = (*at | 0x20) == '}';
    *position = at + is_end;
    return !is_end;
}

static JSValue read_string(JSContext *ctx, uint8_t **position) {
    const uint8_t *inside = *position + 1;
    JSValue string = granary_json_string(ctx, &inside);
    if (!JS_IsUndefined(string)) return *position = (uint8_t *)inside, string;
    // QuickJS decodes escapes, but needs a zero byte after the text. A string is never a state's last token.
    uint8_t *start = *position, *end = *position = skip_string(start), after = *end;
    *end = 0;
    string = JS_ParseJSON(ctx, (const char *)start, end - start, "<state>");
    *end = after;
    return string;
}

JSValue granary_read_scalar(JSContext *ctx, uint8_t **position) {
    uint8_t *start = *position;
    if (*start == '"') return read_string(ctx, position);
    *position = granary_skip_value(start);
    if (*start == 't' || *start == 'f') return JS_NewBool(ctx, *start == 't');
    return *start == 'n' ? JS_NULL : granary_exact_number(ctx, start, *position);
}

JSAtom granary_read_key(JSContext *ctx, uint8_t **position) {
    uint8_t *start = *position + 1, *end = start;
    while (*end != '"' && *end != '\\' && *end < 0x80) end++;
    JSAtom key = JS_ATOM_NULL;
    if (*end == '"') {
        key = JS_NewAtomLen(ctx, (const char *)start, end - start);
        *position = end + 1;
    } else {
        JSValue text = read_string(ctx, position);
        if (!JS_IsException(text)) key = JS_ValueToAtom(ctx, text);
        JS_FreeValue(ctx, text);
    }
    *position = granary_skip_space(granary_skip_space(*position) + 1);
    return key;
}
