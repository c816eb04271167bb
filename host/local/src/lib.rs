//! Runs grains on the engine in memory and in virtual time, for tests.
