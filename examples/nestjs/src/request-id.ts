import { Inject, Injectable, Scope } from '@nestjs/common';
import { REQUEST } from '@nestjs/core';

export const REQUEST_ID = 'x-request-id';

/** A request-scoped provider. An HTTP request and a job's context both have `headers`. */
@Injectable({ scope: Scope.REQUEST })
export class RequestId {
  readonly value: string;

  constructor(@Inject(REQUEST) request: { headers: Record<string, unknown> }) {
    this.value = String(request.headers[REQUEST_ID] ?? 'none');
  }
}
