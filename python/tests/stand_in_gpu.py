"""Importing this gives PyTorch an accelerator named "standin", which computes on the CPU. It cannot be undone.

Like a GPU, it refuses to mix devices, and an asynchronous copy is complete only after `torch.cuda.synchronize`. Like
MPS, it has no float64. Like MPS and CUDA on Windows, it allocates beyond its memory unless its allocator is capped.
"""

import ctypes
import functools
import gc
import math
import os
import sys
import weakref

import torch
from torch.utils import backend_registration

NAME = "standin"
# DLPack's device types, and their offset in a DLTensor.
_HOST, _EXTENSION, _TYPE_OFFSET = 1, 12, 8


class Backend(backend_registration._DummyBackendModule):
    """The counterpart of `torch.cuda`, or of `torch.mps` if its memory is shared."""

    used, is_in_backward, has_failed = 0, False, False

    def reset(self, free=10**9, is_shared=False):
        """Other programs take half of a discrete GPU's memory."""
        gc.collect()
        self.free, self.total = free, free if is_shared else 2 * free
        self.cap, self.peak, self.asynchronous_copies = math.inf, self.used, 0
        vars(self).pop("recommended_max_memory", None)
        if is_shared:
            self.recommended_max_memory = lambda: self.total

    def allocate(self, storage, size):
        self.has_failed |= self.used + size > self.cap
        if not self.has_failed:
            self.used += size
            self.peak = max(self.peak, self.used)
            weakref.finalize(storage, self._release, size)
        self.raise_failure()

    def _release(self, size):
        self.used -= size

    def raise_failure(self):
        if self.has_failed and not self.is_in_backward:
            self.has_failed = False
            raise torch.OutOfMemoryError(f"{NAME} out of memory")

    def set_per_process_memory_fraction(self, fraction, device=None):
        assert isinstance(fraction, float) and 0 < fraction <= (2 if hasattr(self, "recommended_max_memory") else 1)
        self.cap = fraction * self.total

    def mem_get_info(self, device):
        return max(0, self.free - self.used), self.total

    def memory_reserved(self, device=None):
        return self.used

    driver_allocated_memory = memory_reserved
    empty_cache = get_device_properties = staticmethod(lambda *_: None)
    get_amp_supported_dtype = staticmethod(lambda: [torch.float16, torch.bfloat16])
    get_rng_state = staticmethod(lambda *_: torch.get_rng_state())
    set_rng_state = staticmethod(lambda state, *_: torch.set_rng_state(state))


gpu = Backend()
_pending_copies = []
_capsule_pointer = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.py_object, ctypes.c_char_p)(
    ("PyCapsule_GetPointer", ctypes.pythonapi)
)


def _relabelled(tensor, device_type):
    """The same memory as a tensor of another device."""
    capsule = torch._C._to_dlpack(tensor)
    ctypes.c_int32.from_address(_capsule_pointer(capsule, b"dltensor") + _TYPE_OFFSET).value = device_type
    return torch._C._from_dlpack(capsule)


def _on_host(tensor):
    return tensor if tensor.is_cpu else _relabelled(tensor, _HOST)


def _allocated(tensor):
    if tensor.dtype == torch.float64 and tensor.dim():
        raise TypeError(f"{NAME} has no float64")
    result = _relabelled(tensor, _EXTENSION)
    gpu.allocate(result.untyped_storage(), tensor.untyped_storage().nbytes())
    return result


def _map(change, value):
    return type(value)([_map(change, one) for one in value]) if type(value) in (list, tuple) else change(value)


def _compute(operation, *args, **kwargs):
    """Runs the CPU's kernel."""
    given = {}

    def to_host(value):
        if not isinstance(value, torch.Tensor):
            return torch.device("cpu") if isinstance(value, torch.device) else value
        if value.is_cpu and value.dim() and not any(name in operation.__name__ for name in ("index.", "index_put")):
            raise RuntimeError(f"{operation} got tensors on both {NAME} and the CPU")
        host = _on_host(value) if value.numel() else torch.empty(value.shape, dtype=value.dtype)
        given[id(host)] = host, value
        return host

    def to_device(value):
        if id(value) not in given:
            return _allocated(value) if isinstance(value, torch.Tensor) else value
        _, original = given[id(value)]
        if original.shape != value.shape:
            original.data = _allocated(value)
        return original

    return _map(to_device, operation(*_map(to_host, args), **{key: _map(to_host, one) for key, one in kwargs.items()}))


def _is_called_by_package():
    return sys._getframe(2).f_globals["__name__"].startswith("driftless")


def _copy(into, source, non_blocking=False):
    if not isinstance(source, torch.Tensor):
        return into.fill_(source)
    _on_host(into).copy_(_on_host(source))
    if non_blocking and (into.is_cpu or source.is_cpu) and _is_called_by_package():
        gpu.asynchronous_copies += 1
        host = into if into.is_cpu else source
        _pending_copies.append((host, host.clone(), into.is_cpu))
        if into.is_cpu:
            into.fill_(math.nan)
    return into


def _synchronize(*_):
    while _pending_copies:
        host, values, is_download = _pending_copies.pop()
        assert is_download or torch.equal(host, values), "a buffer was changed during its upload"
        host.copy_(values)


def _resize(tensor, size, **_):
    if list(tensor.shape) != list(size):
        tensor.data = torch.empty(size, dtype=tensor.dtype, device=NAME)
    return tensor


def _autocast(operation, *args, **kwargs):
    dtype = torch.get_autocast_dtype(NAME)
    with torch.autocast(NAME, enabled=False):
        narrow = (one.to(dtype) if torch.is_tensor(one) and one.is_floating_point() else one for one in args)
        return operation(*narrow, **kwargs)


def _backward(tensor, gradient=None):
    """Fails only at its end. A device guard that is written in Python aborts on an error from a dispatch mode."""
    gpu.is_in_backward = True
    try:
        torch.autograd.backward(tensor, gradient)
    finally:
        gpu.is_in_backward = False
    gpu.raise_failure()


def _register_kernels():
    """They last as long as the returned libraries."""
    fallbacks, kernels = torch.library.Library("_", "IMPL"), torch.library.Library("aten", "IMPL")
    aten, cpu = torch.ops.aten, torch._C.DispatchKeySet(torch._C.DispatchKey.CPU)
    fallbacks.fallback(_compute, "PrivateUse1")
    fallbacks.fallback(torch.library.fallthrough_kernel, "AutocastPrivateUse1")
    kernels.impl("copy_", _copy, "PrivateUse1")
    kernels.impl("resize_", _resize, "PrivateUse1")
    for name in ("as_strided", "view", "_reshape_alias", "unfold"):
        kernels.impl(name, functools.partial(getattr(aten, name).default.redispatch, cpu), "PrivateUse1")
    for name in ("convolution", "convolution_backward", "native_layer_norm"):
        kernels.impl(name, functools.partial(_compute, getattr(aten, name).default), "PrivateUse1")
    for name in ("linear", "matmul", "mm", "bmm", "addmm", "conv2d", "scaled_dot_product_attention"):
        kernels.impl(name, functools.partial(_autocast, getattr(aten, name).default), "AutocastPrivateUse1")
    return fallbacks, kernels


def _pose_as_cuda():
    """Makes the package, and no other library, take its paths for pinned and asynchronous copies."""
    empty = torch.empty
    torch.empty = lambda *args, pin_memory=False, **kwargs: empty(*args, **kwargs)
    torch.Tensor.is_cuda = property(lambda tensor: tensor.device.type == NAME and _is_called_by_package())
    torch.cuda.synchronize = torch.accelerator.synchronize = _synchronize
    # As with CUDA, `model.to` then keeps each parameter's identity, and so tied weights.
    torch.__future__.set_swap_module_params_on_conversion(True)


# The library of the Hub's kernels knows only real devices.
os.environ["USE_HUB_KERNELS"] = "NO"
gpu.reset()
backend_registration._setup_privateuseone_for_python_backend(NAME, gpu)
torch.autograd.set_multithreading_enabled(False)
torch.Tensor.backward = _backward
_libraries = _register_kernels()
_pose_as_cuda()
