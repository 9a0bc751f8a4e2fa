// Observes the fixed addresses that a handler process binds. Two processes may be unable to share them.
//
// This module is CommonJS, so that it can be loaded before the application's preloaded modules.

/* eslint-disable @typescript-eslint/no-require-imports */
import dgram = require('node:dgram');
import EventEmitter = require('node:events');
import net = require('node:net');
import path = require('node:path');

type Bind = (this: EventEmitter, ...args: unknown[]) => unknown;
type Protocol = 'tcp' | 'udp';

/** Bounds the memory if each job binds a temporary path. */
const MAX_FRAMES = 1000;

/** The address of each server's latest call, and of each EADDRINUSE error. */
const addresses = new WeakMap<object, string | undefined>();
const reported = new Set<string>();
const backlog: string[] = [];
let send = (line: string): void => void backlog.push(line);
let isWatching = false;

function watch(): void {
  if (isWatching) return;
  isWatching = true;
  wrap(net.Server.prototype, 'listen', 'tcp');
  wrap(dgram.Socket.prototype, 'bind', 'udp');
}

/** Returns the frames so far, and passes each later one to `sendNow`. */
function connect(sendNow: (line: string) => void): string[] {
  send = sendNow;
  return backlog;
}

/** Returns the address that was in use, if that is the error. */
function ofError(error: unknown): string | undefined {
  return addresses.get(error as object);
}

function wrap(prototype: object, method: string, protocol: Protocol): void {
  const original = Reflect.get(prototype, method) as Bind;
  const wrapper: Bind = function (...args) {
    const result = original.apply(this, args);
    addresses.set(this, nameOf(protocol, args[0]));
    this.off('listening', onListening).prependListener('listening', onListening);
    // Unlike a listener for 'error', this one does not keep the error from ending the process.
    this.off(EventEmitter.errorMonitor, onError).prependListener(EventEmitter.errorMonitor, onError);
    return result;
  };
  Reflect.set(prototype, method, wrapper);
}

/** Returns nothing if the system chooses the address, or if the socket is already open. */
function nameOf(protocol: Protocol, target: unknown): string | undefined {
  const options = Object(target) as { port?: unknown; path?: unknown };
  const value = options.port ?? options.path ?? target;
  if (typeof value !== 'string' && typeof value !== 'number') return undefined;
  const port = Number(value);
  if (port > 0) return `${protocol}:${port}`;
  if (port === 0 || protocol === 'udp' || typeof value === 'number') return undefined;
  const isAbstract = value.startsWith('\0');
  return `unix:${isAbstract ? value.replaceAll('\0', '@') : path.resolve(value)}`;
}

function onListening(this: EventEmitter): void {
  const address = addresses.get(this);
  if (address !== undefined) report('bound', address);
}

function onError(this: EventEmitter, error: NodeJS.ErrnoException | undefined): void {
  const address = addresses.get(this);
  if (address === undefined || error?.code !== 'EADDRINUSE') return;
  addresses.set(error, address);
  report('in_use', address);
}

function report(type: 'bound' | 'in_use', address: string): void {
  const key = `${type} ${address}`;
  if (reported.has(key) || reported.size >= MAX_FRAMES) return;
  reported.add(key);
  if (type === 'in_use') reported.delete(`bound ${address}`);
  send(JSON.stringify({ type, address }));
}

export = { watch, connect, ofError };
