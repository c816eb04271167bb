;; WASI 0.2 in the canonical ABI, on top of WASI preview 1. `link.rs` adds these functions to a component's core module.
;;
;; They have no state, so that a grain's memory stays all of its state. Every handle is a constant or describes itself:
;;
;;   1, 2            standard output and error, which are also their descriptors
;;   3               standard input, which is empty
;;   4               a pollable that is always ready
;;   5               the network, on which nothing is allowed
;;   0x4000_0000 | t a timer. `t` is its deadline on the monotonic clock, in units of 2^16 ns and modulo 2^30
;;
;; Preview 1 passes values through memory. Where the caller supplies no return area, a function borrows the first bytes
;; of the memory and restores them, because it cannot know which global is the stack pointer.
(module
  (import "wasi_snapshot_preview1" "clock_time_get" (func $clock_time_get (param i32 i64 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write" (func $fd_write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll_oneoff (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $proc_exit (param i32)))
  (import "wasi_snapshot_preview1" "random_get" (func $random_get (param i32 i32) (result i32)))
  (import "main" "cabi_realloc" (func $realloc (param i32 i32 i32 i32) (result i32)))
  (import "main" "memory" (memory 1))

  (func $expect (param $errno i32)
    (if (local.get $errno) (then unreachable)))

  ;; Allocates a list's elements, stores its pointer and length at `$at`, and returns the pointer.
  (func $list (param $at i32) (param $count i32) (param $size i32) (param $align i32) (result i32)
    (local $elements i32)
    (local.set $elements
      (call $realloc (i32.const 0) (i32.const 0) (local.get $align) (i32.mul (local.get $count) (local.get $size))))
    (i32.store (local.get $at) (local.get $elements))
    (i32.store offset=4 (local.get $at) (local.get $count))
    (local.get $elements))

  ;; The environment

  (func (export "wasi:cli/environment#get-environment") (param $result i32)
    (local $pair i32)
    (local.set $pair (call $list (local.get $result) (i32.const 1) (i32.const 16) (i32.const 4)))
    ;; NO_COLOR=1
    (i64.store align=1 (call $list (local.get $pair) (i32.const 8) (i32.const 1) (i32.const 1))
      (i64.const 0x524f_4c4f_435f_4f4e))
    (i32.store8 (call $list (i32.add (local.get $pair) (i32.const 8)) (i32.const 1) (i32.const 1) (i32.const 1))
      (i32.const 0x31)))

  (func (export "wasi:cli/environment#get-arguments") (export "wasi:filesystem/preopens#get-directories")
    (param $result i32)
    (drop (call $list (local.get $result) (i32.const 0) (i32.const 0) (i32.const 4))))

  ;; Each returns `none`.
  (func (export "wasi:cli/environment#initial-cwd") (export "wasi:cli/terminal-stdin#get-terminal-stdin")
    (export "wasi:cli/terminal-stdout#get-terminal-stdout") (export "wasi:cli/terminal-stderr#get-terminal-stderr")
    (param $result i32)
    (i32.store8 (local.get $result) (i32.const 0)))

  (func (export "wasi:cli/exit#exit") (export "wasi:cli/exit#exit-with-code") (param $code i32)
    (call $proc_exit (local.get $code)))

  ;; Standard streams

  (func (export "wasi:cli/stdout#get-stdout") (result i32) (i32.const 1))
  (func (export "wasi:cli/stderr#get-stderr") (result i32) (i32.const 2))
  (func (export "wasi:cli/stdin#get-stdin") (result i32) (i32.const 3))

  (func (export "wasi:io/streams#[method]input-stream.subscribe")
    (export "wasi:io/streams#[method]output-stream.subscribe")
    (param $stream i32) (result i32)
    (i32.const 4))

  ;; Stores an error whose case, at `$offset`, is 1: `closed` for a stream, `access-denied` for the network.
  (func $fail (param $result i32) (param $offset i32)
    (i32.store8 (local.get $result) (i32.const 1))
    (i32.store8 (i32.add (local.get $result) (local.get $offset)) (i32.const 1)))

  (func (export "wasi:io/streams#[method]input-stream.read") (export "wasi:io/streams#[method]input-stream.blocking-read")
    (param $stream i32) (param $length i64) (param $result i32)
    (call $fail (local.get $result) (i32.const 4)))

  (func (export "wasi:io/streams#[method]input-stream.skip") (export "wasi:io/streams#[method]input-stream.blocking-skip")
    (param $stream i32) (param $length i64) (param $result i32)
    (call $fail (local.get $result) (i32.const 8)))

  (func (export "wasi:io/streams#[method]output-stream.splice")
    (export "wasi:io/streams#[method]output-stream.blocking-splice")
    (param $stream i32) (param $source i32) (param $length i64) (param $result i32)
    (call $fail (local.get $result) (i32.const 8)))

  (func (export "wasi:io/streams#[method]output-stream.check-write") (param $stream i32) (param $result i32)
    (i32.store8 (local.get $result) (i32.const 0))
    (i64.store offset=8 (local.get $result) (i64.const 0x10_0000)))

  (func (export "wasi:io/streams#[method]output-stream.flush")
    (export "wasi:io/streams#[method]output-stream.blocking-flush")
    (param $stream i32) (param $result i32)
    (i32.store8 (local.get $result) (i32.const 0)))

  ;; The twelve bytes of the return area first hold the I/O vector and the count.
  (func $write (export "wasi:io/streams#[method]output-stream.write")
    (export "wasi:io/streams#[method]output-stream.blocking-write-and-flush")
    (param $stream i32) (param $bytes i32) (param $length i32) (param $result i32)
    (loop $rest
      (if (local.get $length) (then
        (i32.store (local.get $result) (local.get $bytes))
        (i32.store offset=4 (local.get $result) (local.get $length))
        (if (call $fd_write
              (local.get $stream) (local.get $result) (i32.const 1) (i32.add (local.get $result) (i32.const 8)))
          (then (return (call $fail (local.get $result) (i32.const 4)))))
        (local.set $bytes (i32.add (local.get $bytes) (i32.load offset=8 (local.get $result))))
        (local.set $length (i32.sub (local.get $length) (i32.load offset=8 (local.get $result))))
        (br $rest))))
    (i32.store8 (local.get $result) (i32.const 0)))

  (func (export "wasi:io/streams#[method]output-stream.write-zeroes")
    (export "wasi:io/streams#[method]output-stream.blocking-write-zeroes-and-flush")
    (param $stream i32) (param $length i64) (param $result i32)
    (local $saved i32)
    (local.set $saved (i32.load8_u (i32.const 0)))
    (i32.store8 (i32.const 0) (i32.const 0))
    (i32.store8 (local.get $result) (i32.const 0))
    (loop $rest
      (if (i32.and (i64.ne (local.get $length) (i64.const 0)) (i32.eqz (i32.load8_u (local.get $result)))) (then
        (call $write (local.get $stream) (i32.const 0) (i32.const 1) (local.get $result))
        (local.set $length (i64.sub (local.get $length) (i64.const 1)))
        (br $rest))))
    (i32.store8 (i32.const 0) (local.get $saved)))

  ;; Clocks

  (func (export "wasi:clocks/wall-clock#now") (param $result i32)
    (local $nanos i64)
    (call $expect (call $clock_time_get (i32.const 0) (i64.const 1) (local.get $result)))
    (local.set $nanos (i64.load (local.get $result)))
    (i64.store (local.get $result) (i64.div_u (local.get $nanos) (i64.const 1_000_000_000)))
    (i64.store32 offset=8 (local.get $result) (i64.rem_u (local.get $nanos) (i64.const 1_000_000_000))))

  (func (export "wasi:clocks/wall-clock#resolution") (param $result i32)
    (i64.store (local.get $result) (i64.const 0))
    (i32.store offset=8 (local.get $result) (i32.const 1)))

  (func $now (export "wasi:clocks/monotonic-clock#now") (result i64)
    (local $saved i64)
    (local.set $saved (i64.load (i32.const 0)))
    (call $expect (call $clock_time_get (i32.const 1) (i64.const 1) (i32.const 0)))
    (i64.load (i32.const 0))
    (i64.store (i32.const 0) (local.get $saved)))

  (func (export "wasi:clocks/monotonic-clock#resolution") (result i64) (i64.const 1))

  ;; A handle has room for nine hours in either direction. No turn lasts as long as the hour that this allows.
  (func $timer (export "wasi:clocks/monotonic-clock#subscribe-duration") (param $nanos i64) (result i32)
    (if (i64.eqz (local.get $nanos)) (then (return (i32.const 4))))
    (if (i64.gt_u (local.get $nanos) (i64.const 3_600_000_000_000))
      (then (local.set $nanos (i64.const 3_600_000_000_000))))
    (i32.or (i32.const 0x4000_0000)
      (i32.and (i32.const 0x3fff_ffff)
        (i32.wrap_i64
          (i64.shr_u (i64.add (i64.add (call $now) (local.get $nanos)) (i64.const 0xffff)) (i64.const 16))))))

  (func (export "wasi:clocks/monotonic-clock#subscribe-instant") (param $when i64) (result i32)
    (local $now i64)
    (local.set $now (call $now))
    (call $timer
      (select (i64.sub (local.get $when) (local.get $now)) (i64.const 0) (i64.gt_u (local.get $when) (local.get $now)))))

  ;; Polling

  ;; The nanoseconds from `$now` until a pollable is ready.
  (func $remaining (param $pollable i32) (param $now i64) (result i64)
    (local $units i32)
    (if (i32.lt_u (local.get $pollable) (i32.const 0x4000_0000)) (then (return (i64.const 0))))
    ;; The shifts extend the sign of a 30-bit difference.
    (local.set $units
      (i32.shr_s
        (i32.shl (i32.sub (local.get $pollable) (i32.wrap_i64 (i64.shr_u (local.get $now) (i64.const 16)))) (i32.const 2))
        (i32.const 2)))
    (select (i64.shl (i64.extend_i32_u (local.get $units)) (i64.const 16)) (i64.const 0)
      (i32.gt_s (local.get $units) (i32.const 0))))

  ;; The host reads the subscription's 48 bytes before it writes the event and the count over them.
  (func $sleep (param $nanos i64)
    (local $a i64) (local $b i64) (local $c i64) (local $d i64) (local $e i64) (local $f i64)
    (if (i64.eqz (local.get $nanos)) (then return))
    (local.set $a (i64.load (i32.const 0)))
    (local.set $b (i64.load (i32.const 8)))
    (local.set $c (i64.load (i32.const 16)))
    (local.set $d (i64.load (i32.const 24)))
    (local.set $e (i64.load (i32.const 32)))
    (local.set $f (i64.load (i32.const 40)))
    (memory.fill (i32.const 0) (i32.const 0) (i32.const 48))
    (i32.store (i32.const 16) (i32.const 1))
    (i64.store (i32.const 24) (local.get $nanos))
    (call $expect (call $poll_oneoff (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 40)))
    (i64.store (i32.const 0) (local.get $a))
    (i64.store (i32.const 8) (local.get $b))
    (i64.store (i32.const 16) (local.get $c))
    (i64.store (i32.const 24) (local.get $d))
    (i64.store (i32.const 32) (local.get $e))
    (i64.store (i32.const 40) (local.get $f)))

  (func (export "wasi:io/poll#[method]pollable.ready") (param $pollable i32) (result i32)
    (i64.eqz (call $remaining (local.get $pollable) (call $now))))

  (func (export "wasi:io/poll#[method]pollable.block") (param $pollable i32)
    (if (i32.ge_u (local.get $pollable) (i32.const 0x4000_0000))
      (then (call $sleep (call $remaining (local.get $pollable) (call $now))))))

  ;; Sleeps until the first pollable is ready, and returns the positions of all that are ready as early as that one.
  (func (export "wasi:io/poll#poll") (param $pollables i32) (param $count i32) (param $result i32)
    (local $now i64) (local $least i64) (local $left i64) (local $at i32) (local $ready i32) (local $next i32)
    (if (i32.eqz (local.get $count)) (then unreachable))
    (local.set $now (call $now))
    (local.set $least (i64.const -1))
    (loop $each
      (local.set $left
        (call $remaining (i32.load (i32.add (local.get $pollables) (i32.shl (local.get $at) (i32.const 2)))) (local.get $now)))
      (if (i64.lt_u (local.get $left) (local.get $least)) (then
        (local.set $least (local.get $left))
        (local.set $ready (i32.const 0))))
      (local.set $ready (i32.add (local.get $ready) (i64.eq (local.get $left) (local.get $least))))
      (br_if $each (i32.lt_u (local.tee $at (i32.add (local.get $at) (i32.const 1))) (local.get $count))))
    (call $sleep (local.get $least))
    (local.set $next (call $list (local.get $result) (local.get $ready) (i32.const 4) (i32.const 4)))
    (local.set $at (i32.const 0))
    (loop $each
      (local.set $left
        (call $remaining (i32.load (i32.add (local.get $pollables) (i32.shl (local.get $at) (i32.const 2)))) (local.get $now)))
      (if (i64.eq (local.get $left) (local.get $least)) (then
        (i32.store (local.get $next) (local.get $at))
        (local.set $next (i32.add (local.get $next) (i32.const 4)))))
      (br_if $each (i32.lt_u (local.tee $at (i32.add (local.get $at) (i32.const 1))) (local.get $count)))))

  ;; Randomness

  (func (export "wasi:random/random#get-random-bytes") (export "wasi:random/insecure#get-insecure-random-bytes")
    (param $length i64) (param $result i32)
    (if (i64.gt_u (local.get $length) (i64.const 0xffff_ffff)) (then unreachable))
    (call $expect
      (call $random_get
        (call $list (local.get $result) (i32.wrap_i64 (local.get $length)) (i32.const 1) (i32.const 1))
        (i32.wrap_i64 (local.get $length)))))

  (func (export "wasi:random/random#get-random-u64") (export "wasi:random/insecure#get-insecure-random-u64") (result i64)
    (local $saved i64)
    (local.set $saved (i64.load (i32.const 0)))
    (call $expect (call $random_get (i32.const 0) (i32.const 8)))
    (i64.load (i32.const 0))
    (i64.store (i32.const 0) (local.get $saved)))

  (func (export "wasi:random/insecure-seed#insecure-seed") (param $result i32)
    (call $expect (call $random_get (local.get $result) (i32.const 16))))

  ;; The network

  (func (export "wasi:sockets/instance-network#instance-network") (result i32) (i32.const 5))

  (func (export "wasi:sockets/tcp-create-socket#create-tcp-socket")
    (export "wasi:sockets/udp-create-socket#create-udp-socket")
    (param $family i32) (param $result i32)
    (call $fail (local.get $result) (i32.const 4)))

  (func (export "wasi:sockets/ip-name-lookup#resolve-addresses")
    (param $network i32) (param $name i32) (param $length i32) (param $result i32)
    (call $fail (local.get $result) (i32.const 4))))
