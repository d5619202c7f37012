import { cli, heading } from "../components/basics.js";
import { jobRows, jobTable, submitLink } from "../components/jobs.js";

export const jobsPage = () => [heading("Jobs", { tools: [cli("job", "ls"), submitLink()] }), jobTable(jobRows())];
