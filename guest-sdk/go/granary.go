// Package granary is the Granary SDK for Go, release 0.6.0. It implements the ABI of wit/.
//
// A grain is a struct that is registered with [Serve]. Its fields are the state and must be exported. Its exported
// methods are the grain's methods, with their names in snake_case. A method with a value receiver is read-only, and one
// with a pointer receiver commits its changes. A method returns a value, an error, both or nothing. Arguments, results
// and the state are encoded with encoding/json, and a pointer parameter is optional.
//
// Doc comments and parameter names become part of the type's description. Only grains and schedules may call a method
// whose comment has the line //granary:internal. For messages and schedules, see [Send] and [Schedule].
//
// A method and everything that it calls commit together, or not at all. With the line //granary:non_atomic in its
// comment, each of its calls commits alone, and an error keeps its changes. But a message or schedule that fails after
// a failed call or effect is undone. An atomic method cannot call a non-atomic one.
//
// A read-only method must not change the state through a map, slice or pointer; `granary dev` checks that.
//
// Not supported: concurrent calls, schemas for errors and structs, state that JSON cannot represent, outgoing HTTP,
// configuration, end users, events, and listing schedules.
package granary

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"
	"unsafe"
)

// Key is the grain's key. RequestID is the ID of the current request, which is the same in the logs of every grain that
// the request reaches.
var Key, RequestID string

// Options configures a grain type. Options passed to [Serve] replace all the defaults, so set every field.
type Options struct {
	Durability string // "committed" (default), "relaxed" or "volatile"
	Placement  string // "primary" (default), "prefer-local", "random" or "balanced"
	Version    uint32 // the state version; 1 by default
}

// Error is an application error for a method to return. Any other error except a [CallError] gets status 422, with its
// text as the value. An error undoes the method and its calls, unless the method is non-atomic.
type Error struct {
	Status  uint16 // an HTTP status from 400 to 599
	Message string // a human-readable message
	Value   any    // a machine-readable value, encoded as JSON
}

func (e *Error) Error() string { return e.Message }

// CallError is the error of a failed call or a refused effect. Code is an error code of the HTTP API, such as
// "deadlock". A method that returns a CallError propagates the failure to its own caller.
type CallError struct {
	Code, Message string
	Value         json.RawMessage // the callee's application error, if Code is "guest_error"
}

func (e *CallError) Error() string { return e.Message }

// Committed indicates whether the callee of a failed call committed its turn.
type Committed string

// The values of Committed, as in HTTP problem documents.
const (
	CommittedYes     Committed = "yes"
	CommittedNo      Committed = "no"
	CommittedUnknown Committed = "unknown"
)

// Committed reports whether the callee's turn was committed. Only a non-atomic callee commits an error.
func (e *CallError) Committed() Committed {
	if strings.HasPrefix(e.Message, "the callee was rolled back: ") {
		return CommittedNo
	}
	propagated := strings.HasPrefix(e.Message, "a call made by the method failed: ")
	if propagated || e.Code == "guest_error" || e.Code == "reply_not_kept" {
		return CommittedYes
	}
	// Codes of calls whose turn didn't run, or left no trace.
	if slices.Contains([]string{
		"bad_arguments", "chain_too_deep", "deadlock", "disk_reserve", "forbidden", "idempotency_full",
		"idempotency_mismatch", "mailbox_full", "memory_limit", "no_quorum", "not_implemented", "overloaded", "quota",
		"read_only_verb", "trap", "turn_timeout", "unauthenticated", "unknown_method", "unknown_type",
		"bad_cursor", "bad_row", "duplicate", "incomplete", "unknown_index",
	}, e.Code) {
		return CommittedNo
	}
	return CommittedUnknown
}

// InDoubt reports whether the failed call may have taken effect anyway. It is false for an application error.
func (e *CallError) InDoubt() bool {
	return e.Code != "guest_error" && e.Committed() != CommittedNo
}

// Call calls another grain and waits for its reply: Call[int64]("counter", "alice", "add", 5). If the call fails, the
// error is a [*CallError].
func Call[Result any](grain, key, method string, args ...any) (result Result, err error) {
	if args == nil {
		args = []any{}
	}
	text := write(args)
	invoke(address([]byte(grain)), len32(grain), address([]byte(key)), len32(key), address([]byte(method)), len32(method),
		address(text), len32(text), unsafe.Pointer(&reply))
	if reply[0]&1 == 0 {
		if err := json.Unmarshal(take(reply[1], reply[2]), &result); err != nil {
			return result, callFailure("bad_reply", fmt.Sprintf("invalid reply from %s: %v", method, err))
		}
		return result, nil
	}
	failure := callFailure(string(take(reply[1], reply[2])), string(take(reply[3], reply[4])))
	if reply[5]&1 == 1 {
		failure.Value = take(reply[6], reply[7])
	}
	return result, failure
}

// cause is the code of the turn's last failed call or effect. It tells the host that a later error is not the method's
// alone.
var cause string

func callFailure(code, message string) *CallError {
	cause = code
	return &CallError{Code: code, Message: message}
}

// Level is the severity of a log record.
type Level uint32

// The log levels, from least to most severe.
const (
	LevelTrace Level = iota
	LevelDebug
	LevelInfo
	LevelWarn
	LevelError
)

// Log writes a log record, formatted as by fmt.Printf.
func Log(level Level, format string, args ...any) {
	message := fmt.Appendf(nil, format, args...)
	writeLog(uint32(level), address(message), len32(message))
}

var (
	grain   reflect.Value // a pointer to the state
	source  string
	options Options
)

// Serve registers the grain type. Call it from init with a pointer to the initial state and with the source text of the
// struct and its methods, which go:embed can provide. The source must be formatted with gofmt. The type's name is the
// struct's name in kebab-case.
func Serve(state any, text string, more ...Options) {
	grain, source = reflect.ValueOf(state), text
	// All memory is the grain's state, also garbage: by Go's own measure it would be 9 MiB instead of 6.
	debug.SetGCPercent(20)
	options = Options{Durability: "committed", Placement: "primary", Version: 1}
	if more != nil {
		options = more[0]
	}
}

// snake turns a name of Go's into one of JSON's.
func snake(name string) string {
	var made strings.Builder
	for i, char := range name {
		if i > 0 && char >= 'A' && char <= 'Z' {
			made.WriteByte('_')
		}
		made.WriteRune(char)
	}
	return strings.ToLower(made.String())
}

func write(value any) []byte {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return text
}

// run calls a method by its name in JSON.
func run(name string, args []byte) ([]byte, error) {
	for i := range grain.NumMethod() {
		if method := grain.Type().Method(i); snake(method.Name) == name && !isJSON(method.Name) {
			values, err := readArgs(name, grain.Method(i).Type(), args)
			if err != nil {
				return nil, err
			}
			return result(grain.Method(i).Call(values))
		}
	}
	return nil, &fault{kind: unknownMethod, message: "unknown method " + name}
}

// isJSON says whether a method belongs to encoding/json.
func isJSON(method string) bool { return method == "MarshalJSON" || method == "UnmarshalJSON" }

func readArgs(name string, method reflect.Type, args []byte) ([]reflect.Value, error) {
	var given []json.RawMessage
	if err := json.Unmarshal(args, &given); err != nil {
		return nil, err
	}
	values := make([]reflect.Value, method.NumIn())
	for i := range values {
		value := reflect.New(method.In(i))
		text := json.RawMessage("null")
		if i < len(given) {
			text = given[i]
		}
		err := json.Unmarshal(text, value.Interface())
		if string(text) == "null" && method.In(i).Kind() != reflect.Pointer {
			err = errors.New("a value is required") // encoding/json leaves the value as it is.
		}
		if err != nil {
			return nil, &fault{kind: badArguments, message: fmt.Sprintf("argument %d of %s: %v", i+1, name, err)}
		}
		values[i] = value.Elem()
	}
	return values, nil
}

var errorType = reflect.TypeFor[error]()

func result(values []reflect.Value) ([]byte, error) {
	if last := len(values) - 1; last >= 0 && values[last].Type() == errorType {
		if err, isError := values[last].Interface().(error); isError {
			return nil, err
		}
		values = values[:last]
	}
	if len(values) == 0 {
		return []byte("null"), nil
	}
	return write(values[0].Interface()), nil
}

// restore takes a saved state.
func restore(saved []byte) error {
	if _, isOwn := grain.Interface().(json.Unmarshaler); !isOwn && hasRenamed(saved) {
		return errors.New("saved field names do not match: was a field renamed?")
	}
	return json.Unmarshal(saved, grain.Interface())
}

// hasRenamed says whether fields have both come and gone. That's most likely a new name: the grain stays on its
// revision, as the field's value would be lost.
func hasRenamed(saved []byte) bool {
	var theirs, ours map[string]json.RawMessage
	if json.Unmarshal(saved, &theirs) != nil || json.Unmarshal(write(grain.Interface()), &ours) != nil {
		return false
	}
	found := 0
	for name := range ours {
		if _, isThere := theirs[name]; isThere {
			found++
		}
	}
	return found < len(ours) && found < len(theirs)
}

// ---- The description: types, and what the source says ----

type object = map[string]any

func describe() []byte {
	state := grain.Elem().Type()
	for i := range state.NumField() {
		if field := state.Field(i); !field.IsExported() {
			panic("field " + field.Name + " must be exported so that encoding/json saves it")
		}
	}
	doc, methods := "", []object{}
	// Formatted source has each declaration at the beginning of a line.
	lines := strings.SplitAfter(source, "\n")
	for i, line := range lines {
		if strings.HasPrefix(line, "type "+state.Name()+" ") {
			doc = comment(lines[:i])
		} else if strings.HasPrefix(line, "func (") {
			_, rest, _ := strings.Cut(strings.Join(lines[i:], ""), ") ")
			name, rest, _ := strings.Cut(rest, "(")
			if method := grain.MethodByName(name); method.IsValid() && !isJSON(name) {
				methods = append(methods, describeMethod(state, name, comment(lines[:i]), rest, method.Type()))
			}
		}
	}
	return write(object{
		"edition": 3, "name": strings.ReplaceAll(snake(state.Name()), "_", "-"), "doc": doc, "methods": methods,
		"durability": options.Durability, "placement": options.Placement, "version": options.Version,
	})
}

// describeMethod describes a method whose parameters `rest` of the source begins with.
func describeMethod(state reflect.Type, name, doc, rest string, method reflect.Type) object {
	kind, result := "write", object{"type": "null"}
	if _, isRead := state.MethodByName(name); isRead {
		kind = "read"
	}
	if method.NumOut() > 0 && method.Out(0) != errorType {
		result = schema(method.Out(0))
	}
	params := make([]object, method.NumIn())
	for i := range params {
		in := method.In(i)
		param := strings.FieldsFunc(rest, func(char rune) bool { return strings.ContainsRune(" ,\t\n", char) })[0]
		params[i] = object{"name": param, "schema": schema(in), "required": in.Kind() != reflect.Pointer}
		rest = behindComma(rest)
	}
	described := object{"name": snake(name), "kind": kind, "params": params, "result": result, "error": nil}
	text := ""
	for line := range strings.Lines(doc) {
		switch mark := strings.TrimSpace(line); {
		case mark == "granary:internal":
			described["visibility"] = "internal"
		case mark == "granary:non_atomic":
			described["non_atomic"] = true
		case strings.HasPrefix(mark, "granary:"):
			// A misspelled mark would leave its method public or atomic.
			panic("method " + name + " has the unknown mark //" + mark + ": expected internal or non_atomic")
		default:
			text += line
		}
	}
	described["doc"] = strings.TrimSpace(text)
	return described
}

// behindComma gives what follows the first comma that isn't within parentheses.
func behindComma(text string) string {
	depth := 0
	for i, char := range text {
		switch {
		case strings.ContainsRune("([{", char):
			depth++
		case strings.ContainsRune(")]}", char):
			depth--
		case char == ',' && depth == 0:
			return text[i+1:]
		}
	}
	return ""
}

// comment gives the comment that these lines end with.
func comment(lines []string) string {
	first := len(lines)
	for first > 0 && strings.HasPrefix(lines[first-1], "//") {
		first--
	}
	text := ""
	for _, line := range lines[first:] {
		text += strings.TrimPrefix(line[2:], " ")
	}
	return strings.TrimSpace(text)
}

func schema(of reflect.Type) object {
	switch kind := of.Kind(); kind {
	case reflect.Bool:
		return object{"type": "boolean"}
	case reflect.String:
		return object{"type": "string"}
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		return object{"type": "integer", "format": fmt.Sprintf("int%d", of.Bits())}
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		return object{"type": "integer", "format": fmt.Sprintf("uint%d", of.Bits()), "minimum": 0}
	case reflect.Float32, reflect.Float64:
		return object{"type": "number"}
	case reflect.Pointer:
		return object{"anyOf": []object{schema(of.Elem()), {"type": "null"}}}
	}
	return object{}
}

// ---- The ABI of wit/ ----

const (
	badArguments = iota
	unknownMethod
	guestError
	callFailed
)

// fault is a failure of this package's own.
type fault struct {
	kind    uint32
	message string
}

func (f *fault) Error() string { return f.message }

// Addresses have 32 bits here, pointers of Go 64. So what the host reads and writes are words.
var (
	reply [8]uint32  // result<list<u8>, call-error>
	area  [11]uint32 // result<list<u8>, fault>
	// Bytes that the host knows by their address only, until the turn's end.
	held [][]byte
)

//go:wasmimport granary:grain/calls@0.1.0 invoke
func invoke(grain, grainLen, key, keyLen, method, methodLen, args, argsLen uint32, reply unsafe.Pointer)

//go:wasmimport granary:grain/log@0.1.0 write
func writeLog(level, message, length uint32)

func len32[T string | []byte](bytes T) uint32 { return uint32(len(bytes)) }

// address holds the bytes until the turn's end. Go doesn't move what's on the heap.
func address(bytes []byte) uint32 {
	held = append(held, bytes)
	return uint32(uintptr(unsafe.Pointer(unsafe.SliceData(bytes))))
}

// take gives the bytes of a buffer that the host has filled.
func take(at, length uint32) []byte {
	for _, bytes := range held {
		if uint32(uintptr(unsafe.Pointer(unsafe.SliceData(bytes)))) == at {
			return bytes[:length]
		}
	}
	panic("the host passed a buffer that cabi_realloc did not allocate")
}

// finish ends an exported function with a value or an error.
func finish(value []byte, err error) unsafe.Pointer {
	area = [11]uint32{0, address(value), len32(value)}
	if err == nil {
		return unsafe.Pointer(&area)
	}
	message := err.Error()
	area = [11]uint32{1, guestError, address([]byte(message)), len32(message)}
	var own *Error
	var call *CallError
	var refused *fault
	code := cause
	switch {
	case errors.As(err, &refused):
		area[1] = refused.kind
		return unsafe.Pointer(&area)
	case errors.As(err, &own):
		value = write(own.Value)
		area[7] = 1 | uint32(own.Status)<<16
	case errors.As(err, &call):
		area[1], value, code = callFailed, call.Value, call.Code
	default:
		value = write(message)
	}
	if code != "" {
		area[8], area[9], area[10] = 1, address([]byte(code)), len32(code)
	}
	if value != nil {
		area[4], area[5], area[6] = 1, address(value), len32(value)
	}
	return unsafe.Pointer(&area)
}

//go:wasmexport cabi_realloc
func exportRealloc(old, oldSize, align, size uint32) uint32 {
	return address(make([]byte, size, max(size, 1))) // The host asks for new buffers only.
}

//go:wasmexport granary:grain/handler@0.1.0#describe
func exportDescribe() unsafe.Pointer {
	text := describe()
	area = [11]uint32{address(text), len32(text)}
	return unsafe.Pointer(&area)
}

//go:wasmexport granary:grain/handler@0.1.0#call
func exportCall(key, keyLen, id, idLen, method, methodLen, args, argsLen uint32) unsafe.Pointer {
	Key, RequestID = string(take(key, keyLen)), string(take(id, idLen))
	return finish(run(string(take(method, methodLen)), take(args, argsLen)))
}

//go:wasmexport granary:grain/handler@0.1.0#save
func exportSave() unsafe.Pointer { return finish(write(grain.Interface()), nil) }

//go:wasmexport granary:grain/handler@0.1.0#load
func exportLoad(key, keyLen, id, idLen, version, saved, savedLen uint32) unsafe.Pointer {
	Key, RequestID = string(take(key, keyLen)), string(take(id, idLen))
	return finish(nil, restore(take(saved, savedLen)))
}

//go:wasmexport granary:grain/handler@0.1.0#check
func exportCheck(key, keyLen, id, idLen uint32) unsafe.Pointer { return finish(nil, nil) }

// The host has read a result: a turn's end.
func end() { held, cause = nil, "" }

//go:wasmexport cabi_post_granary:grain/handler@0.1.0#describe
func endDescribe(uint32) { end() }

//go:wasmexport cabi_post_granary:grain/handler@0.1.0#call
func endCall(uint32) { end() }

//go:wasmexport cabi_post_granary:grain/handler@0.1.0#save
func endSave(uint32) { end() }

//go:wasmexport cabi_post_granary:grain/handler@0.1.0#load
func endLoad(uint32) { end() }

//go:wasmexport cabi_post_granary:grain/handler@0.1.0#check
func endCheck(uint32) { end() }
