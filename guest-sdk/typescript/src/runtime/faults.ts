// The faults of the interface `handler`, as engine/exports.c takes them.

export type Fault = [kind: number, message: string, error?: string, status?: number, code?: string];

export const BAD_ARGUMENTS = 0;
export const UNKNOWN_METHOD = 1;
export const GUEST_ERROR = 2;
export const CALL_FAILED = 3;
export const ACTIVATION_FAILED = 4;
