// Finds the keys of a payload that a schema has removed, as it does when the sender has a newer schema than the worker.

/** Returns the path of each key that `output` lacks. An array is represented by its first element. */
export function droppedKeys(input: unknown, output: unknown, prefix = ''): string[] {
  if (input === output) return [];
  if (Array.isArray(input) && Array.isArray(output)) return droppedKeys(input[0], output[0], `${prefix}0.`);
  if (!isPlainObject(input) || !isPlainObject(output)) return [];
  const dropped: string[] = [];
  for (const [key, item] of Object.entries(input)) {
    if (Object.hasOwn(output, key)) dropped.push(...droppedKeys(item, output[key], `${prefix}${key}.`));
    else if (!isRenamed(item, input, output)) dropped.push(prefix + key);
  }
  return dropped;
}

function isRenamed(item: unknown, input: object, output: object): boolean {
  return Object.entries(output).some(([key, other]) => !Object.hasOwn(input, key) && (other === item || typeof other === 'object'));
}

function isPlainObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && Object.getPrototypeOf(value) === Object.prototype;
}
