export function program(code: string): string;
export function inNode(code: string): Promise<[unknown, unknown[]]>;
export const CROSSED: { make: string; check(made: unknown): string }[];
export const SAME: string[];
