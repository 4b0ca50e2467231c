"""The checks of `./test long` for the CPU and GPU engines."""

import os
import re
import subprocess
from pathlib import Path

from builds import cargo
from findings import Findings, run, within
from long_checks import install
from needs import PYTHON, ROOT

VALIDATION_LAYER = "/usr/share/vulkan/explicit_layer.d/VkLayer_khronos_validation.json"


def build_unit_tests() -> None:
    subprocess.run(cargo("test", "--lib", "--no-run"), cwd=ROOT, check=True)


def unit_tests(filters: str, environment: dict[str, str]) -> str:
    """The output of unit tests, including ignored ones. They must pass."""
    tests = cargo("test", "--lib", "--", "--include-ignored", "--show-output", *filters.split())
    done = subprocess.run(tests, cwd=ROOT, env=os.environ | environment, stdout=subprocess.PIPE, text=True)
    print(done.stdout)
    done.check_returncode()
    return done.stdout


def gpu() -> Findings:
    """A test passes in spite of the validation layer's errors, so they are counted in its output."""
    settings = Path("vk_layer_settings.txt").resolve()
    lines = ("debug_action = VK_DBG_LAYER_ACTION_LOG_MSG", "report_flags = error,info")
    settings.write_text("".join(f"khronos_validation.{line}\n" for line in lines))
    layer = {"VK_INSTANCE_LAYERS": "VK_LAYER_KHRONOS_validation", "VK_LAYER_SETTINGS_PATH": str(settings)}
    output = unit_tests("gpu:: --skip=end_at_the_loss --skip=every_fault --skip=every_variant", layer)
    yield from within("errors of Vulkan's validation layer", output.count("Validation Error"), 0, 0)
    if "Validation Layer Active" not in output:
        yield "the validation layer was not loaded"


def gpu_self_test() -> Findings:
    """Debian's software renderer has no cooperative matrices, and conda-forge's does."""
    yield from run("micromamba create --quiet --yes --prefix ./mesa --channel conda-forge mesa-lavapipe>=26.2")
    driver = next(Path("mesa/share/vulkan/icd.d").resolve().glob("lvp_icd*"))
    unit_tests(
        "gpu::matmul gpu::attention gpu::tuner f16_tests cooperative_matrices_end_at every_fault",
        {"VK_DRIVER_FILES": str(driver)},
    )


def against_pytorch() -> Findings:
    install()
    download = ["download", "HuggingFaceTB/SmolLM2-135M-Instruct", "--local-dir=model", "--exclude=*/*"]
    subprocess.run([PYTHON / "hf", *download], check=True)
    figures = [r"^--(?:model=)?(\S+): {ratio} times PyTorch, {speed} against"]
    yield from run("python3", ROOT / "python/benchmarks/engines.py", "model", figures=figures)


def torchft() -> Findings:
    folder = ROOT / "python/benchmarks/comparison"
    install(f"--constraint={folder / 'requirements.txt'}", "torchft")
    tuned = 'torchft {"outer_learning_rate": 1.0, "outer_momentum": 0.5}'
    rows = (r"(driftless) \{\}", r'driftless \{"(period)"', "(torchft)")
    figures = [rf"^\| {row}" + r".* \| {megabytes} \| {seconds} \| {loss} \|$" for row in rows]
    yield from run("python3", folder / "run.py", "driftless {}", 'driftless {"period": 50}', tuned, figures=figures)


def mixed_precision() -> Findings:
    printed = re.findall(r"(\S+) in (f32|bf16|int16)", unit_tests("precision_ends_at", {}))
    losses = {name: float(loss) for loss, name in printed}
    for name in ("bf16", "int16"):
        yield from within(f"difference of the losses in {name}", losses[name] - losses["f32"], -0.01, 0.01)
