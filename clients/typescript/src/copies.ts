// A program can have several copies of this package, as under tsx or in a pnpm workspace. They must accept each other's objects.

/** Makes `instanceof` accept the instances of a class in any copy. A subclass needs its own call. */
export function shareClass(name: string, shared: abstract new (...args: never[]) => unknown): void {
  const mark = Symbol.for(`vtq.${name}`);
  Object.defineProperty(shared.prototype, mark, { value: true });
  Object.defineProperty(shared, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      return this === shared ? mark in (Object(value) as object) : Function.prototype[Symbol.hasInstance].call(this, value);
    },
  });
}

/** Returns the value that all copies use under this name. `initial` becomes that value in the first copy. */
export function shareValue<Value>(name: string, initial: Value): Value {
  const values = globalThis as Record<symbol, Value | undefined>;
  return (values[Symbol.for(`vtq.${name}`)] ??= initial);
}
