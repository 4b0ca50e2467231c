"""The choice of a device, and the package on a stand-in GPU."""

import os
import platform
import shutil

import pytest
import torch
from helpers import PYTHON, python

from driftless import DriftlessError
from driftless._device import choose_device


@pytest.mark.parametrize("marks", ["not long", pytest.param("long", marks=pytest.mark.long)])
def test_on_a_stand_in_gpu(marks, tmp_path):
    checks = python("-m", "pytest", PYTHON / "tests/stand_in_checks.py", "-rP", "-m", marks, f"--basetemp={tmp_path}")
    print(checks.communicate()[0])
    assert checks.returncode == 0


@pytest.mark.parametrize(
    ("system", "has_nvidia", "cuda", "environment", "remedy"),
    [
        ("Windows", True, None, {}, "for Windows has no CUDA: run `pip uninstall torch`"),
        ("Linux", True, None, {}, "This build of PyTorch has no CUDA"),
        ("Linux", True, "13.2", {}, "CUDA 13.2 or later, or update the driver"),
        ("Linux", True, "13.2", {"CUDA_VISIBLE_DEVICES": ""}, "unset it"),
        ("Windows", False, None, {}, "the command for that GPU"),
        ("Darwin", False, None, {}, "Apple silicon"),
    ],
)
def test_without_an_accelerator_the_remedy_suits_the_system(caplog, system, has_nvidia, cuda, environment, remedy):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(torch.accelerator, "current_accelerator", lambda check_available: None)
        patch.setattr(torch.version, "cuda", cuda)
        patch.setattr(platform, "system", lambda: system)
        patch.setattr(shutil, "which", lambda _: has_nvidia)
        patch.setattr(os.path, "exists", lambda _: False)
        patch.setattr(os, "environ", environment)
        devices = [choose_device(given) for given in ("cpu", None)]
    assert devices == [torch.device("cpu")] * 2
    (warning,) = caplog.messages
    assert remedy in warning


@pytest.mark.parametrize("name", ["cuda:99", "gpu"])
def test_a_missing_device_is_an_error(name):
    with pytest.raises(DriftlessError, match=f"cannot use --device {name}"):
        choose_device(name)
