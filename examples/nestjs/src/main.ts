import { NestFactory } from '@nestjs/core';

import { AppModule } from './app.module';

void NestFactory.create(AppModule).then((nest) => nest.enableShutdownHooks().listen(process.env.PORT ?? 3000));
