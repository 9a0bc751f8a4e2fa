// Gives each test a timeout, so that one which hangs fails alone. In Node.js 20, --test-timeout ends the whole file.

import { createRequire, syncBuiltinESMExports } from 'node:module';

const TIMEOUT_MS = 180_000;
const runner = createRequire(import.meta.url)('node:test');
const { test } = runner;

runner.test = (name, ...rest) => test(name, { timeout: TIMEOUT_MS, ...rest.at(-2) }, rest.at(-1));
syncBuiltinESMExports();
