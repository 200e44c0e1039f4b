# The workers of organization.cfg in one process, so that a test can kill their machine.
import os
from pathlib import Path

from buildbot_worker.bot import Worker
from twisted.application import service

application = service.Application("buildbot-worker")
for name in os.environ["WORKERS"].split():
    directory = Path(name).absolute()
    directory.mkdir()
    worker = Worker("127.0.0.1", int(os.environ["WORKER_PORT"]), name, "password", str(directory), keepalive=600)
    worker.setServiceParent(application)
