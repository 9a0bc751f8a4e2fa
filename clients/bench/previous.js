// The previous release, which ./run has prepared if VTQ_PREVIOUS is set.

const { VTQ_PREVIOUS, BENCH_PREVIOUS_DIRECTORY, BENCH_PREVIOUS_PYTHONPATH } = process.env;

/** Follows a participant of vtq with one that runs the previous release's program and packages. */
export function withPreviousBuild(participant) {
  if (!participant.isVtq || !VTQ_PREVIOUS) return [participant];
  const previous = {
    ...participant,
    name: `previous ${participant.name}`,
    directory: BENCH_PREVIOUS_DIRECTORY,
    env: { ...participant.env, VTQ_BINARY: VTQ_PREVIOUS, PYTHONPATH: BENCH_PREVIOUS_PYTHONPATH },
    current: participant,
  };
  return [participant, previous];
}
