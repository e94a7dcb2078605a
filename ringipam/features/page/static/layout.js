// Decides where each address lies on the map, and which steps lead from a range to an address.
//
// A large block follows a Hilbert curve, on which neighbours stay neighbours. A step into it ends at a multiple of 4 host
// bits, so it has 2, 4, 8 or 16 squares, and every range leads to blocks of 256 addresses. Those are shown in rows, as
// people read numbers.

export const ROWS_BITS = 8;
const STEP_BITS = 4;
const QUADRANTS = [
  [0, 0],
  [0, 1],
  [1, 1],
  [1, 0],
];
const UNTURNED = { swapped: true, mirrored: false };

/** The host bits of the squares into which a view is divided. */
export function squareBits({ hostBits }) {
  return hostBits <= ROWS_BITS ? 0 : hostBits - (hostBits % STEP_BITS || STEP_BITS);
}

/** The blocks from `range` down to `block`, with both. */
export function steps(range, block) {
  const found = [];
  for (
    let step = range;
    step.hostBits > block.hostBits;
    step = block.widened(Math.max(squareBits(step), block.hostBits))
  ) {
    found.push(step);
  }
  return [...found, block];
}

/** Follows the curve through the last `digits` digits of `index` in base 4. Returns the place, and how it turns there. */
function follow(index, digits, { swapped, mirrored }) {
  let [x, y] = [0, 0];
  for (let digit = digits - 1; digit >= 0; digit--) {
    const quadrant = Number((BigInt(index) >> BigInt(2 * digit)) & 3n);
    const [right, down] = swapped ? QUADRANTS[quadrant].toReversed() : QUADRANTS[quadrant];
    [x, y] = [2 * x + (right ^ mirrored), 2 * y + (down ^ mirrored)];
    if (quadrant === 0 || quadrant === 3) swapped = !swapped;
    if (quadrant === 3) mirrored = !mirrored;
  }
  return { x, y, swapped, mirrored };
}

/** How the curve runs in a block, so that it looks the same after zooming in. A block with odd bits is no square. */
function turnOf(range, block) {
  const top = range.hostBits % 2 ? squareBits(range) : range.hostBits;
  if (block.hostBits % 2 || block.hostBits >= top) return UNTURNED;
  return follow(block.start >> BigInt(block.hostBits), (top - block.hostBits) / 2, UNTURNED);
}

function inRows(cells, isNarrow) {
  const columns = Math.min(cells, cells > 64 && !isNarrow ? 16 : 8);
  return Array.from({ length: cells }, (_, at) => ({ x: at % columns, y: Math.floor(at / columns) }));
}

/** The smallest rectangle around some places. */
function around(places) {
  const [xs, ys] = [places.map((place) => place.x), places.map((place) => place.y)];
  const [x, y] = [Math.min(...xs), Math.min(...ys)];
  return { x, y, width: Math.max(...xs) + 1 - x, height: Math.max(...ys) + 1 - y };
}

/** Places the cells of an answer of /v1/map on a grid, and groups them into squares. */
export function arrange(range, block, answer, isNarrow) {
  const hasRows = block.hostBits <= ROWS_BITS;
  const turn = turnOf(range, block);
  const places = hasRows ? inRows(answer.cells.length, isNarrow) : answer.cells.map((_, at) => follow(at, 5, turn));
  const cells = answer.cells.map((cell, at) => ({ ...cell, ...places[at], owner: answer.owners[cell.owner] }));
  const count = 2 ** (block.hostBits - squareBits(block));
  const squares = Array.from({ length: count }, (_, at) => {
    const own = cells.slice((at * cells.length) / count, ((at + 1) * cells.length) / count);
    return { block: block.part(at, squareBits(block)), cells: own, ...around(own) };
  });
  const { width: columns, height: rows } = around(places);
  const grid = new Map(cells.map((cell) => [`${cell.x} ${cell.y}`, cell]));
  const at = (x, y) => grid.get(`${x} ${y}`);
  return { block, hasRows, columns, rows, cells, squares, at, cellSize: block.size / cells.length };
}
