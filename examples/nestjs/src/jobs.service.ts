import { Injectable, type OnModuleDestroy } from '@nestjs/common';
import { ContextIdFactory, ModuleRef } from '@nestjs/core';
import { App, type Context } from 'vtq-postgres';

import { chargeOrder, deleteUnpaid } from './jobs';
import { PaymentsService } from './payments.service';

/**
 * Owns the `App`, and attaches its handlers. Nest constructs this service once for each application, because it injects no
 * request-scoped provider. A hot reload creates a new application, and so a new `App`.
 */
@Injectable()
export class JobsService implements OnModuleDestroy {
  readonly app = new App({ onStartup: () => this.work() });
  /** Called after the worker's last job. */
  onStopped?: () => Promise<void>;
  isClosing = false;
  private stopped?: Promise<void>;

  constructor(private readonly modules: ModuleRef) {
    this.app.handle(chargeOrder, async ({ orderId }, ctx) => (await this.payments(ctx)).charge(orderId));
    this.app.handle(deleteUnpaid, async (_, ctx) => (await this.payments(ctx)).deleteUnpaid());
  }

  /** With `enableShutdownHooks()`, Nest reacts to a signal at once. This keeps TypeORM open until the running jobs have ended. */
  async onModuleDestroy(): Promise<void> {
    this.isClosing = true;
    await this.stopped;
  }

  /** The worker runs this until `yield` before its first job, and the rest after its last job. */
  private async *work(): AsyncGenerator<void> {
    let stop!: () => void;
    this.stopped = new Promise((resolve) => (stop = resolve));
    yield;
    stop();
    await this.onStopped?.();
  }

  /** Each job is a separate request, and `REQUEST` is its context. */
  private payments(ctx: Context): Promise<PaymentsService> {
    const contextId = ContextIdFactory.create();
    this.modules.registerRequestByContextId(ctx, contextId);
    return this.modules.resolve(PaymentsService, contextId);
  }
}
