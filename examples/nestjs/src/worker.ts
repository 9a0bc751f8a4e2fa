import { NestFactory } from '@nestjs/core';
import { App } from 'vtq-postgres';

import { AppModule } from './app.module';

void NestFactory.createApplicationContext(AppModule).then((nest) =>
  nest.get(App).run({ once: process.argv.includes('--once'), onShutdown: () => nest.close() }),
);
