// A task for graphile-worker.
export default async function record({ job }, helpers) {
  if (job % 10 === 9 && helpers.job.attempts === 1) throw new Error("every tenth job fails once");
  if (job % 10 < 2) {
    // Only the job's serial queue keeps this from losing an update.
    const { rows } = await helpers.query("SELECT n FROM counters WHERE id = $1", [job % 10]);
    await helpers.query("UPDATE counters SET n = $1 WHERE id = $2", [rows[0].n + 1, job % 10]);
  }
  await helpers.query("INSERT INTO done VALUES ($1, $2)", [job, process.pid]);
}
