// Queue patterns, in which `*` matches any characters.

export function isPattern(queue: string): boolean {
  return queue.includes('*');
}

export function matches(pattern: string, queue: string): boolean {
  const parts = pattern.split('*').map((part) => RegExp.escape(part));
  return new RegExp(`^${parts.join('.*')}$`).test(queue);
}
