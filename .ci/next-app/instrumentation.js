export async function register() {
  if (process.env.NEXT_RUNTIME === 'nodejs' && process.env.WORKER) await import('./worker.js');
}
