// One-way messages, schedules and self-deletion. Each is part of its turn's commit. A refusal is a *CallError with the
// host's code, and a method that returns it fails with that code.

package granary

import (
	"time"
	"unsafe"
)

// Send sends a one-way message, which takes effect exactly once: Send("counter", "alice", "add", 5).
func Send(grain, key, method string, args ...any) error {
	return SendAfter(0, grain, key, method, args...)
}

// SendAfter sends a message after a delay.
func SendAfter(delay time.Duration, grain, key, method string, args ...any) error {
	text := write(append([]any{}, args...))
	importSend(address([]byte(grain)), len32(grain), address([]byte(key)), len32(key), address([]byte(method)),
		len32(method), address(text), len32(text), millis(delay), unsafe.Pointer(&reply))
	return refusal()
}

// Timing specifies when a schedule runs.
type Timing struct {
	kind       uint32
	millis     uint64
	cron, zone string
}

// After returns a Timing that runs once, after a delay.
func After(delay time.Duration) Timing { return Timing{kind: 0, millis: millis(delay)} }

// At returns a Timing that runs once, at the given time.
func At(when time.Time) Timing { return Timing{kind: 1, millis: uint64(max(when.UnixMilli(), 0))} }

// Every returns a Timing that runs repeatedly, starting after one interval.
func Every(interval time.Duration) Timing { return Timing{kind: 2, millis: millis(interval)} }

// Cron returns a Timing that runs whenever the expression matches the local time in an IANA time zone: Cron("0 9 * *
// MON-FRI", "Europe/Berlin").
func Cron(expression, zone string) Timing { return Timing{kind: 3, cron: expression, zone: zone} }

// Schedule schedules a method of this grain, replacing any schedule of that name:
// Schedule("tick", Every(time.Second), "add", 1).
func Schedule(name string, timing Timing, method string, args ...any) error {
	text := write(append([]any{}, args...))
	importSchedule(address([]byte(name)), len32(name), timing.kind, timing.millis, address([]byte(timing.cron)),
		len32(timing.cron), address([]byte(timing.zone)), len32(timing.zone), address([]byte(method)), len32(method),
		address(text), len32(text), unsafe.Pointer(&reply))
	return refusal()
}

// Cancel cancels a schedule and returns whether it existed.
func Cancel(name string) (bool, error) {
	importCancel(address([]byte(name)), len32(name), unsafe.Pointer(&reply))
	if err := refusal(); err != nil {
		return false, err
	}
	return reply[1]&1 == 1, nil
}

// DeleteSelf deletes the grain and its schedules when the turn commits.
func DeleteSelf() error {
	importDeleteSelf(unsafe.Pointer(&reply))
	return refusal()
}

// millis rounds up, so that nothing happens before its time.
func millis(duration time.Duration) uint64 {
	return (uint64(max(duration, 0)) + 999_999) / 1_000_000
}

// refusal reads a result<_, refusal>.
func refusal() error {
	if reply[0]&1 == 0 {
		return nil
	}
	return callFailure(string(take(reply[1], reply[2])), string(take(reply[3], reply[4])))
}

//go:wasmimport granary:grain/effects@0.1.0 send
func importSend(grain, grainLen, key, keyLen, method, methodLen, args, argsLen uint32, delayMs uint64,
	reply unsafe.Pointer)

//go:wasmimport granary:grain/effects@0.1.0 schedule
func importSchedule(name, nameLen, kind uint32, millis uint64, cron, cronLen, zone, zoneLen, method, methodLen, args,
	argsLen uint32, reply unsafe.Pointer)

//go:wasmimport granary:grain/effects@0.1.0 cancel
func importCancel(name, nameLen uint32, reply unsafe.Pointer)

//go:wasmimport granary:grain/effects@0.1.0 delete-self
func importDeleteSelf(reply unsafe.Pointer)
