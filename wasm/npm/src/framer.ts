// Builds the masked WebSocket frames that a client sends (RFC 6455, section 5.2).

/** The longest payload whose length fits into the second byte of a frame. No control frame has a longer one. */
export const SHORT_PAYLOAD = 125;
/** The offset of the payload in the buffer. The header ends here, so that the payload is aligned whatever the header's length. */
const PAYLOAD = 32;
/** The number of bytes that are masked in one step. */
const STEP = 32;
/** A longer buffer is not kept for the next frame. */
const KEPT = 128 << 10;

/** Builds the frames of one connection in a buffer that it reuses, because allocating one takes longer than filling it. */
export class Framer {
  #buffer = new ArrayBuffer(0);

  /** Returns a frame with a copy of the payload. `mayReuse` says that nobody reads the earlier frames any more. */
  frame(opcode: number, payload: Uint8Array, mayReuse: boolean): Uint8Array {
    const { length } = payload;
    const size = PAYLOAD + STEP * Math.ceil(length / STEP);
    const buffer = mayReuse && size <= this.#buffer.byteLength ? this.#buffer : new ArrayBuffer(size);
    if (size <= KEPT) this.#buffer = buffer;

    const short = length <= SHORT_PAYLOAD ? length : length < 65_536 ? 126 : 127;
    const start = PAYLOAD - (short === 127 ? 14 : short === 126 ? 8 : 6);
    const view = new DataView(buffer);
    view.setUint8(start, 128 | opcode);
    view.setUint8(start + 1, 128 | short);
    if (short === 126) view.setUint16(start + 2, length);
    if (short === 127) view.setBigUint64(start + 2, BigInt(length));
    const mask = nextMask();
    view.setInt32(PAYLOAD - 4, mask);
    // The first word of the buffer is not sent. It holds the mask twice, so that it can be read in the machine's byte order.
    view.setInt32(0, mask);
    view.setInt32(4, mask);

    const frame = new Uint8Array(buffer, start, PAYLOAD - start + length);
    frame.set(payload, PAYLOAD - start);
    applyMask(new BigInt64Array(buffer), size >> 3);
    return frame;
  }
}

/** Random masks are drawn many at a time, because each call of the generator takes several microseconds. */
const masks = new Int32Array(1024);
let masksLeft = 0;

function nextMask(): number {
  if (masksLeft === 0) masksLeft = crypto.getRandomValues(masks).length;
  return masks[--masksLeft]!;
}

/** Masks the words from the payload's start to `end` with the first word. */
function applyMask(words: BigInt64Array, end: number): void {
  const mask = words[0]!;
  for (let at = PAYLOAD >> 3; at < end; at += STEP >> 3) {
    words[at]! ^= mask;
    words[at + 1]! ^= mask;
    words[at + 2]! ^= mask;
    words[at + 3]! ^= mask;
  }
}
