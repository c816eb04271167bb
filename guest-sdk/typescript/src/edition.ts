// The rules that the project has opted into. docs/guides/editions.md lists them.

/** Set before the script's top-level code runs. */
export const project = { edition: 1 };
