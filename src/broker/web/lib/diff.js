// The lines that differ between two texts.

/** The table of common lines takes four bytes for each pair of lines. */
const MAX_PAIRS = 4_000_000;

/** @typedef {[" " | "-" | "+", string]} Line */

/**
 * Beyond the limit, everything between the common beginning and the common end counts as changed.
 * @type {(before: string[], after: string[]) => Line[]}
 */
export function diffLines(before, after) {
  const most = Math.min(before.length, after.length);
  let [head, tail] = [0, 0];
  while (head < most && before[head] === after[head]) head++;
  while (head + tail < most && before.at(-1 - tail) === after.at(-1 - tail)) tail++;
  const [removed, added] = [before.slice(head, before.length - tail), after.slice(head, after.length - tail)];
  const middle = removed.length * added.length > MAX_PAIRS ? [...marked("-", removed), ...marked("+", added)] : shortest(removed, added);
  return [...marked(" ", before.slice(0, head)), ...middle, ...marked(" ", before.slice(before.length - tail))];
}

/** @type {(mark: Line[0], lines: string[]) => Line[]} */
const marked = (mark, lines) => lines.map((line) => [mark, line]);

/** @type {(before: string[], after: string[]) => Line[]} */
function shortest(before, after) {
  const width = after.length + 1;
  const lengths = new Uint32Array((before.length + 1) * width);
  /**
   * The longest common subsequence of the lines from `i` and `j` on.
   * @type {(i: number, j: number) => number}
   */
  const common = (i, j) => lengths[i * width + j] ?? 0;
  for (let i = before.length - 1; i >= 0; i--)
    for (let j = after.length - 1; j >= 0; j--)
      lengths[i * width + j] = before[i] === after[j] ? common(i + 1, j + 1) + 1 : Math.max(common(i + 1, j), common(i, j + 1));
  /** @type {Line[]} */
  const lines = [];
  let [i, j] = [0, 0];
  while (i < before.length && j < after.length) {
    const mark = before[i] === after[j] ? " " : common(i + 1, j) >= common(i, j + 1) ? "-" : "+";
    lines.push([mark, (mark === "+" ? after[j] : before[i]) ?? ""]);
    if (mark !== "+") i++;
    if (mark !== "-") j++;
  }
  return [...lines, ...marked("-", before.slice(i)), ...marked("+", after.slice(j))];
}
