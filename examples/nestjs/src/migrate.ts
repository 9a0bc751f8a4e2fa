import { NestFactory } from '@nestjs/core';
import { DataSource } from 'typeorm';

import { AppModule } from './app.module';
import { JobsService } from './jobs.service';

void NestFactory.createApplicationContext(AppModule).then(async (nest) => {
  await nest.get(DataSource).synchronize();
  await nest.get(JobsService).app.migrate();
  await nest.close();
});
