// Work that usually ends synchronously. `await` would let a caller's ROLLBACK overtake the statement that follows it.

/** A value, or a promise of it if a schema is asynchronous. */
export type Eventually<Value> = Value | Promise<Value>;

export function andThen<Value, Result>(value: Eventually<Value>, next: (value: Value) => Eventually<Result>): Eventually<Result> {
  return value instanceof Promise ? value.then(next) : next(value);
}

/** Like `map`, but waits for each promise before it converts the next item. */
export function mapInOrder<Item, Result>(items: readonly Item[], convert: (item: Item) => Eventually<Result>): Eventually<Result[]> {
  const results: Result[] = [];
  for (const item of items) {
    const result = convert(item);
    if (!(result instanceof Promise)) {
      results.push(result);
      continue;
    }
    return result.then(async (first) => {
      results.push(first);
      for (const other of items.slice(results.length)) results.push(await convert(other));
      return results;
    });
  }
  return results;
}
