// This file is CommonJS in both builds of the package, because `import.meta` is a syntax error in the CommonJS build.

/** The path of this file or of its bundle. A bundle that is an ES module has none. */
export = typeof __filename === 'string' ? __filename : undefined;
