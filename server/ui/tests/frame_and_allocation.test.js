// Two files that share an agent and a browser. The first begins with an empty cluster, and their jobs have different names.
import "./frame.test.js";
import "./allocation.test.js";
