#!/usr/bin/env node
// The command `vtq`, which runs the program.
//
// pnpm does not link the command of the platform's package, and `npx vtq` would then download another package.

import { constants } from 'node:os';

import { startProgram } from './engine.js';
import { binary, isOwnCommand, MISSING, replacer } from './program.js';
import { SIGNALS } from './signals.js';

async function main(args: string[]): Promise<number> {
  const path = binary();
  if (isOwnCommand(path)) {
    throw new Error(`the vtq program was not found: ${MISSING}`);
  }
  replacer(path, process.env)?.(args);

  const options = { env: process.env, stdio: 'inherit' } as const;
  const { child, exit } = startProgram(path, args, options, {});
  for (const name of SIGNALS) process.on(name, () => child.kill(name));
  const { code, signal } = await exit;
  return signal ? 128 + constants.signals[signal] : (code ?? 2);
}

try {
  process.exitCode = await main(process.argv.slice(2));
} catch (error) {
  console.error(`error: ${(error as Error).message}`);
  process.exitCode = 2;
}
