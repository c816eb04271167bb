# Builds the grain with clang and wasi-libc. With the WASI SDK: make CC=/opt/wasi-sdk/bin/clang
CC = clang
# Link a WASI reactor, whose exports the host can call repeatedly.
FLAGS = --target=wasm32-wasi -mexec-model=reactor -O2 -Wall
# The stack is part of every grain's memory, so keep it small. Placing it first makes a stack overflow trap.
FLAGS += -Wl,--stack-first,-zstack-size=65536,--strip-debug
# Signed integer overflow traps and rolls the turn back.
FLAGS += -fsanitize=signed-integer-overflow -fsanitize-trap=signed-integer-overflow

bank.wasm: bank.c sdk/granary.h
	$(CC) $(FLAGS) -o $@ bank.c
