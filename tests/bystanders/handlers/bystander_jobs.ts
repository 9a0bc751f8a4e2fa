// The jobs of pipe.sh for the TypeScript worker command.

import { execFile } from 'node:child_process';
import { appendFileSync } from 'node:fs';
import { promisify } from 'node:util';

import { App } from 'vtq-postgres';

export const app = new App();

async function run({ name }: { name: string }): Promise<void> {
  appendFileSync('starts', `${name} ${process.env.APP_WORKER ?? ''} ${Date.now() / 1000}\n`);
  if (!name.startsWith('short-')) await promisify(execFile)('flock', ['--shared', 'hold', 'true']);
}

app.job('busy', { queue: 'busy' }, run);
app.job('quiet', { queue: 'quiet' }, run);
