import { NestFactory } from '@nestjs/core';
import { DataSource } from 'typeorm';
import { App } from 'vtq-postgres';

import { AppModule } from './app.module';

void NestFactory.createApplicationContext(AppModule).then(async (nest) => {
  await nest.get(DataSource).synchronize();
  await nest.get(App).migrate();
  await nest.close();
});
