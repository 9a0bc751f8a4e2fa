import { NestFactory } from '@nestjs/core';
import type { App } from 'vtq-postgres';

import { AppModule } from './app.module';
import { JobsService } from './jobs.service';

/** `vtq-postgres start` calls this in each handler process. */
export async function app(): Promise<App> {
  const nest = await NestFactory.createApplicationContext(AppModule);
  nest.enableShutdownHooks([], { useProcessExit: true });
  const jobs = nest.get(JobsService);
  // After a signal, Nest is already closing, and then exits the process. A process also stops without one, as after --max-jobs.
  jobs.onStopped = () => (jobs.isClosing ? new Promise(() => undefined) : nest.close());
  return jobs.app;
}
