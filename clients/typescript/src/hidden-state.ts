// Recognizes objects that would lose their content in JSON, which has only an object's own enumerable properties.

/** Matches the use of a private field, also after TypeScript, esbuild, Babel or SWC has compiled it for an older target. */
const READS_PRIVATE_FIELD = /\.#|_(class_?)?private_?(field_?)?get/i;

/** What the members of a class and its ancestors reveal about their instances. */
interface Members {
  hasPrivateGetter: boolean;
  /** Whether there is a getter, an inherited value, or a method that reads a private field. */
  suggestsState: boolean;
}

const membersByPrototype = new WeakMap<object, Members | undefined>();

/** An instance of a class with public fields passes, whatever methods it has. A `Map`, an `Error` or a `Blob` does not. */
export function hasHiddenState(item: object): boolean {
  if (Array.isArray(item)) return false;
  const members = membersOf(parentOf(item));
  if (!members) return false;
  const tag = Object.prototype.toString.call(item).slice('[object '.length, -1);
  if (members.hasPrivateGetter || (tag !== 'Object' && tag in globalThis)) return true;
  return Object.keys(item).length === 0 && (members.suggestsState || tag !== 'Object' || Reflect.ownKeys(item).length > 0);
}

/** Returns `undefined` for a plain object, and for a class that only has fields. */
function membersOf(prototype: object | null): Members | undefined {
  // The last prototype is `Object.prototype`, which may belong to another realm, as in Jest.
  if (!prototype || !parentOf(prototype)) return undefined;
  if (!membersByPrototype.has(prototype)) membersByPrototype.set(prototype, examine(prototype));
  return membersByPrototype.get(prototype);
}

function examine(prototype: object): Members | undefined {
  const inherited = membersOf(parentOf(prototype));
  const keys = Reflect.ownKeys(prototype).filter((key) => key !== 'constructor');
  if (keys.length === 0) return inherited;
  const own = keys.map((key) => Reflect.getOwnPropertyDescriptor(prototype, key) as { get?: unknown; value?: unknown });
  return {
    hasPrivateGetter: inherited?.hasPrivateGetter === true || own.some(({ get }) => readsPrivateField(get)),
    suggestsState: inherited?.suggestsState === true || own.some(({ value }) => typeof value !== 'function' || readsPrivateField(value)),
  };
}

function readsPrivateField(member: unknown): boolean {
  return typeof member === 'function' && READS_PRIVATE_FIELD.test(Function.prototype.toString.call(member));
}

function parentOf(object: object): object | null {
  return Object.getPrototypeOf(object) as object | null;
}
