/**
 * @param {number[]} numbers
 * @param {number} fraction
 * @returns {number}
 */
export function percentile(numbers, fraction) {
  return numbers.toSorted((a, b) => a - b)[Math.ceil(numbers.length * fraction) - 1];
}
