/** @type {<T>(items: Iterable<T>, key: (item: T) => string) => Map<string, T[]>} */
export function groupBy(items, key) {
  const groups = new Map();
  for (const item of items) {
    const name = key(item);
    if (groups.has(name)) groups.get(name).push(item);
    else groups.set(name, [item]);
  }
  return groups;
}

/** @type {<T>(items: T[], value: (item: T) => string | number | undefined) => number} */
export const sum = (items, value) => items.reduce((total, item) => total + Number(value(item) ?? 0), 0);

/** Caches a function of an object that never changes. @type {<K extends object, V>(compute: (key: K) => V) => (key: K) => V} */
export function memoize(compute) {
  const cache = new WeakMap();
  return (key) => {
    if (!cache.has(key)) cache.set(key, compute(key));
    return cache.get(key);
  };
}
