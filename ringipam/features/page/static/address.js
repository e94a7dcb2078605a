// Blocks of IPv4 and IPv6 addresses. A single address is a block without host bits.

export class Block {
  /** The block with `hostBits` around the address `inside`, a BigInt. `bits` is 32 or 128. */
  constructor(bits, inside, hostBits) {
    this.bits = bits;
    this.hostBits = hostBits;
    this.start = (inside >> BigInt(hostBits)) << BigInt(hostBits);
  }

  /** Reads ADDRESS or ADDRESS/LEN. Returns null for anything else. */
  static parse(text) {
    const [, address, length] = /^([\da-f.:]+)(?:\/(\d{1,3}))?$/i.exec(text) ?? [];
    if (!address) return null;
    const [bits, start] = address.includes(":") ? [128, parseIpv6(address)] : [32, parseIpv4(address)];
    return start === null || length > bits ? null : new Block(bits, start, bits - (length ?? bits));
  }

  get size() {
    return 2 ** this.hostBits;
  }

  get first() {
    return this.bits === 32 ? fields(this.start, 4, 8n).join(".") : ipv6Text(this.start);
  }

  get cidr() {
    return `${this.first}/${this.bits - this.hostBits}`;
  }

  toString() {
    return this.hostBits ? this.cidr : this.first;
  }

  contains(other) {
    return (
      other.bits === this.bits && other.hostBits <= this.hostBits && other.widened(this.hostBits).start === this.start
    );
  }

  widened(hostBits) {
    return new Block(this.bits, this.start, hostBits);
  }

  /** The part at `index`, if the block is divided into parts with `hostBits`. */
  part(index, hostBits) {
    return new Block(this.bits, this.start + (BigInt(index) << BigInt(hostBits)), hostBits);
  }
}

function parseIpv4(text) {
  const bytes = text.split(".");
  if (bytes.length !== 4 || !bytes.every((byte) => /^(0|[1-9]\d{0,2})$/.test(byte) && byte < 256)) return null;
  return bytes.reduce((value, byte) => (value << 8n) | BigInt(byte), 0n);
}

function parseIpv6(text) {
  const [before, after, ...more] = text.split("::").map((half) => (half ? half.split(":") : []));
  const zeros = after ? Array(Math.max(1, 8 - before.length - after.length)).fill("0") : [];
  const groups = [...before, ...zeros, ...(after ?? [])];
  if (more.length || groups.length !== 8 || !groups.every((group) => /^[\da-f]{1,4}$/i.test(group))) return null;
  return groups.reduce((value, group) => (value << 16n) | BigInt(`0x${group}`), 0n);
}

function fields(value, count, bits) {
  return Array.from({ length: count }, (_, at) => (value >> (BigInt(count - 1 - at) * bits)) & ((1n << bits) - 1n));
}

function ipv6Text(value) {
  const groups = fields(value, 8, 16n).map((group) => group.toString(16));
  return new URL(`http://[${groups.join(":")}]`).hostname.slice(1, -1); // URLs have the shortest form
}
