package main

import (
	_ "embed"

	granary "counter/sdk"
)

//go:embed counter.go
var source string

// Counter is one counter for each key.
type Counter struct {
	Value int64 `json:"value"`
}

// Add adds n and returns the new value.
func (c *Counter) Add(n int64) int64 {
	c.Value += n
	return c.Value
}

// Get returns the value.
func (c Counter) Get() int64 {
	return c.Value
}

// Mirror adds this counter's value to another counter and returns the other's new value.
func (c *Counter) Mirror(to string) (int64, error) {
	return granary.Call[int64]("counter", to, "add", c.Value)
}

func init() { granary.Serve(&Counter{}, source) }

func main() {}
