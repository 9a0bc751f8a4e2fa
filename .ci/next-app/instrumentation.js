export async function register() {
  if (process.env.NEXT_RUNTIME === 'nodejs' && process.env.WORKER) {
    const { app } = await import('./jobs.js');
    await app.migrate();
    void app.run();
  }
}
