// Finds the keys of a payload that a schema has removed, as it does when the sender has a newer schema than the worker.

/** Returns the path of each key that `output` lacks. In an array, it names the first element that has the key. */
export function droppedKeys(input: unknown, output: unknown, prefix = ''): string[] {
  if (input === output) return [];
  if (Array.isArray(input) && Array.isArray(output)) return droppedInArray(input, output, prefix);
  if (!isPlainObject(input) || !isPlainObject(output)) return [];
  const dropped: string[] = [];
  for (const [key, item] of Object.entries(input)) {
    if (Object.hasOwn(output, key)) dropped.push(...droppedKeys(item, output[key], `${prefix}${key}.`));
    else if (!isRenamed(item, input, output)) dropped.push(prefix + key);
  }
  return dropped;
}

function droppedInArray(input: unknown[], output: unknown[], prefix: string): string[] {
  const first = new Map<string, number>();
  // After a schema has filtered the elements, they no longer correspond.
  if (input.length !== output.length) return [];
  for (const [index, item] of input.entries()) {
    for (const path of droppedKeys(item, output[index])) if (!first.has(path)) first.set(path, index);
  }
  return Array.from(first, ([path, index]) => `${prefix}${index}.${path}`);
}

function isRenamed(item: unknown, input: object, output: object): boolean {
  return Object.entries(output).some(([key, other]) => !Object.hasOwn(input, key) && (other === item || typeof other === 'object'));
}

function isPlainObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && Object.getPrototypeOf(value) === Object.prototype;
}
