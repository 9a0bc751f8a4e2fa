#!/usr/bin/env node
// The command `vtq`, which becomes the program. If no installed package had this command, npx would download a stranger's.

import { accessSync, constants } from 'node:fs';

import { binary, explainFailedStart, filesNamed } from './program.js';

const command = binary();
const [path = command] = filesNamed(command);
try {
  // A failure of execve would abort the process.
  accessSync(path, constants.X_OK);
} catch (error) {
  console.error(`error: cannot run the vtq program: ${explainFailedStart(command, error as NodeJS.ErrnoException)}`);
  process.exit(127);
}
process.execve?.(path, [path, ...process.argv.slice(2)], process.env);
console.error('error: cannot run the vtq program on this platform. On Windows, use WSL');
process.exit(127);
