import { NestFactory } from '@nestjs/core';

import { AppModule } from './app.module';
import { JobsService } from './jobs.service';

/** Runs the server and the worker in one process. The worker handles the signals. */
async function main(): Promise<void> {
  const nest = await NestFactory.create(AppModule);
  await nest.listen(process.env.PORT ?? 3000);
  const worker = nest.get(JobsService).app.run({ drainTimeout: '6s', grace: '1s' });
  await worker.catch(() => (process.exitCode = 1));
  // An open stream would keep the server from closing.
  setTimeout(() => process.exit(1), 10_000);
  await nest.close();
  process.exit();
}

void main();
