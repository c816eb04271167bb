// What a typed array or a `DataView` does not tell about itself: whether it is in bounds, and follows its buffer's length.

/** False once the buffer has been detached, or has shrunk to less than the view needs. */
export function isInBounds(view: ArrayBufferView): boolean {
  try {
    if (view instanceof DataView) return view.byteLength >= 0;
    Uint8Array.prototype.at.call(view, 0);
    return true;
  } catch {
    return false;
  }
}

/** Only resizing shows this, so the buffer changes by a few bytes and is then restored. The view must be in bounds. */
export function tracksLength(view: ArrayBufferView): boolean {
  const buffer = view.buffer as ArrayBuffer;
  if (!buffer.resizable) return false;
  const { byteLength, maxByteLength } = buffer;
  const end = view.byteOffset + view.byteLength;
  const step = (view as Uint8Array).BYTES_PER_ELEMENT ?? 1;
  const isEmpty = view.byteLength === 0;
  if (end + step <= byteLength || (isEmpty && end + step > maxByteLength)) return false;
  const probed = isEmpty ? end + step : end - 1;
  const tail = new Uint8Array(buffer).slice(probed);
  buffer.resize(probed);
  const tracks = isEmpty ? view.byteLength > 0 : isInBounds(view);
  buffer.resize(byteLength);
  new Uint8Array(buffer).set(tail, byteLength - tail.length);
  return tracks;
}
