"""Settings that python-nomad's tests import. Its source package lacks this file."""

import os

IP: str = os.environ["AGENT_IP"]
NOMAD_PORT: int = 4646
NOMAD_NAMESPACE: str = "admin"
# The first test bootstraps access control, and stores the secret here.
NOMAD_TOKEN: str | None = None
