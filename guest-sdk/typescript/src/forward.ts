// The responses of `ctx.forward`. A header marks them, because frameworks copy responses to add their own.

export const FORWARD_HEADER = 'granary-forward';

export interface Forward {
  type: string;
  key: string;
  handler: string;
}

/** Each call to a stateless type starts with none, so the header can only name a target that this call has chosen. */
export const forwards: Forward[] = [];

export function forwardingResponse(target: Forward): Response {
  return new Response(null, { headers: [[FORWARD_HEADER, `${forwards.push(target) - 1}`]] });
}
