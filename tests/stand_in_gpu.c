// A Vulkan loader that presents Mesa's software renderer as a real GPU, so that the program selects it, tunes for it and fits its
// memory. src/stand_in_gpu.rs builds it as libvulkan.so.1. These environment variables describe the GPU:
//
//   STAND_IN_MIB      The size of its memory, and its budget. The default is 8000.
//   STAND_IN_SHARED   If set, it is integrated and shares the system's memory.
//   STAND_IN_UNTUNED  If set, it stays a software renderer, for which the program tunes nothing.
//   STAND_IN_STRICT   If set, it refuses allocations beyond its memory. Otherwise it spills, as drivers do on Windows.
//   STAND_IN_DRY      With "all", it compiles and computes nothing, and so fails the self-test. With "large", it skips only the
//                     kernels that bind 1 MiB or more, so that a large model takes its memory and its steps take no time.
//   STAND_IN_DRIVER   The driver's version.
//   STAND_IN_FAULT    A file that may hold a step and a signal's number, such as "compile 11". The driver raises that signal
//                     in that step, which is list, compile or submit. SIGSEGV comes from a real invalid access.
//   STAND_IN_HOLD     Submissions wait while this file exists.
//   STAND_IN_LOG      A file that gets the lines "device", "shader HASH", "submit" and "memory DEVICE_BYTES ALL_BYTES".

#define VK_NO_PROTOTYPES
#include <dlfcn.h>
#include <inttypes.h>
#include <pthread.h>
#include <search.h>
#include <signal.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <vulkan/vulkan.h>

// Defines the replacement of vkNAME, which can call real_NAME.
#define HOOK(result, name, ...) \
    static PFN_vk##name real_##name; \
    static result name(__VA_ARGS__)

enum { DEVICE_HEAP, HOST_HEAP, HEAPS };
enum { MEMORY_TYPES = 4, MAX_ALLOCATIONS = 4096 };
enum { MAPPABLE = VK_MEMORY_PROPERTY_HOST_VISIBLE_BIT | VK_MEMORY_PROPERTY_HOST_COHERENT_BIT };

static const VkMemoryType TYPES[MEMORY_TYPES] = {
    {VK_MEMORY_PROPERTY_DEVICE_LOCAL_BIT, DEVICE_HEAP},
    {MAPPABLE, HOST_HEAP},
    {MAPPABLE | VK_MEMORY_PROPERTY_HOST_CACHED_BIT, HOST_HEAP},
    {MAPPABLE | VK_MEMORY_PROPERTY_DEVICE_LOCAL_BIT, DEVICE_HEAP},
};

// A compute shader whose `main` returns at once, in SPIR-V.
static const uint32_t EMPTY_SHADER[] = {
    0x07230203, 0x10000, 0, 5, 0,  // the header
    0x20011, 1,                    // OpCapability Shader
    0x3000e, 0, 1,                 // OpMemoryModel Logical GLSL450
    0x5000f, 5, 1, 0x6e69616d, 0,  // OpEntryPoint GLCompute %1 "main"
    0x60010, 1, 17, 1, 1, 1,       // OpExecutionMode %1 LocalSize 1 1 1
    0x20013, 2, 0x30021, 3, 2,     // %2 = OpTypeVoid, %3 = OpTypeFunction %2
    0x50036, 2, 1, 0, 3,           // %1 = OpFunction %2 None %3
    0x200f8, 4, 0x100fd, 0x10038,  // %4 = OpLabel, OpReturn, OpFunctionEnd
};

static struct Allocation {
    VkDeviceMemory memory;
    uint64_t size;
    uint32_t heap;
} allocations[MAX_ALLOCATIONS];
static pthread_mutex_t allocations_lock = PTHREAD_MUTEX_INITIALIZER;
static _Atomic uint64_t used[HEAPS];

static uint64_t bytes_in(const char *variable, uint64_t otherwise) {
    return getenv(variable) ? strtoull(getenv(variable), NULL, 10) << 20 : otherwise;
}

static uint64_t heap_size(uint32_t heap) {
    return heap == HOST_HEAP ? 16000ull << 20 : bytes_in("STAND_IN_MIB", 8000ull << 20);
}

static bool is_dry(const char *mode) { return getenv("STAND_IN_DRY") && !strcmp(getenv("STAND_IN_DRY"), mode); }

static FILE *file_in(const char *variable, const char *mode) {
    return getenv(variable) ? fopen(getenv(variable), mode) : NULL;
}

static void record(const char *format, ...) {
    FILE *log = file_in("STAND_IN_LOG", "a");
    if (!log) return;
    va_list values;
    va_start(values, format);
    vfprintf(log, format, values);
    va_end(values);
    fclose(log);
}

// A process gets at most one signal.
static void inject_fault(const char *step) {
    static _Atomic bool is_done;
    FILE *file = is_done ? NULL : file_in("STAND_IN_FAULT", "r");
    if (!file) return;
    char wanted[16];
    int number;
    bool is_due = fscanf(file, "%15s %d", wanted, &number) == 2 && !strcmp(wanted, step);
    fclose(file);
    if (!is_due) return;
    is_done = true;
    if (number == SIGSEGV) *(volatile int *)NULL = 0;
    raise(number);
}

static void *in_chain(void *next, VkStructureType type) {
    VkBaseOutStructure *link = next;
    while (link && link->sType != type) link = link->pNext;
    return link;
}

HOOK(void, GetPhysicalDeviceProperties, VkPhysicalDevice gpu, VkPhysicalDeviceProperties *out) {
    inject_fault("list");
    real_GetPhysicalDeviceProperties(gpu, out);
    if (getenv("STAND_IN_UNTUNED")) return;
    bool is_shared = getenv("STAND_IN_SHARED");
    out->deviceType = is_shared ? VK_PHYSICAL_DEVICE_TYPE_INTEGRATED_GPU : VK_PHYSICAL_DEVICE_TYPE_DISCRETE_GPU;
    strcpy(out->deviceName, is_shared ? "Integrated stand-in" : "NVIDIA stand-in");
    out->limits.maxStorageBufferRange = 1u << 31;
}

HOOK(void, GetPhysicalDeviceProperties2KHR, VkPhysicalDevice gpu, VkPhysicalDeviceProperties2 *out) {
    real_GetPhysicalDeviceProperties2KHR(gpu, out);
    VkPhysicalDeviceDriverProperties *driver = in_chain(out->pNext, VK_STRUCTURE_TYPE_PHYSICAL_DEVICE_DRIVER_PROPERTIES);
    const char *version = getenv("STAND_IN_DRIVER");
    if (driver && version) snprintf(driver->driverInfo, sizeof driver->driverInfo, "%s", version);
}

HOOK(void, GetPhysicalDeviceMemoryProperties, VkPhysicalDevice gpu, VkPhysicalDeviceMemoryProperties *out) {
    *out = (VkPhysicalDeviceMemoryProperties){
        .memoryTypeCount = MEMORY_TYPES,
        .memoryHeapCount = HEAPS,
        .memoryHeaps = {{heap_size(DEVICE_HEAP), VK_MEMORY_HEAP_DEVICE_LOCAL_BIT}, {heap_size(HOST_HEAP), 0}},
    };
    memcpy(out->memoryTypes, TYPES, sizeof TYPES);
}

HOOK(void, GetPhysicalDeviceMemoryProperties2KHR, VkPhysicalDevice gpu, VkPhysicalDeviceMemoryProperties2 *out) {
    GetPhysicalDeviceMemoryProperties(gpu, &out->memoryProperties);
    VkPhysicalDeviceMemoryBudgetPropertiesEXT *budget =
        in_chain(out->pNext, VK_STRUCTURE_TYPE_PHYSICAL_DEVICE_MEMORY_BUDGET_PROPERTIES_EXT);
    for (uint32_t heap = 0; budget && heap < HEAPS; heap++) {
        budget->heapBudget[heap] = heap_size(heap);
        budget->heapUsage[heap] = used[heap];
    }
}

// Older versions of Mesa lack the extension for budgets, so it is added here, and removed in CreateDevice.
HOOK(VkResult, EnumerateDeviceExtensionProperties, VkPhysicalDevice gpu, const char *layer, uint32_t *count,
     VkExtensionProperties *out) {
    VkResult result = real_EnumerateDeviceExtensionProperties(gpu, layer, count, out);
    if (out) out[*count] = (VkExtensionProperties){VK_EXT_MEMORY_BUDGET_EXTENSION_NAME, 1};
    ++*count;
    return result;
}

HOOK(VkResult, CreateDevice, VkPhysicalDevice gpu, const VkDeviceCreateInfo *info, const VkAllocationCallbacks *callbacks,
     VkDevice *out) {
    const char *names[info->enabledExtensionCount + 1];
    VkDeviceCreateInfo changed = *info;
    changed.ppEnabledExtensionNames = names;
    changed.enabledExtensionCount = 0;
    for (uint32_t i = 0; i < info->enabledExtensionCount; i++) {
        const char *name = info->ppEnabledExtensionNames[i];
        if (strcmp(name, VK_EXT_MEMORY_BUDGET_EXTENSION_NAME)) names[changed.enabledExtensionCount++] = name;
    }
    record("device\n");
    return real_CreateDevice(gpu, &changed, callbacks, out);
}

HOOK(void, GetBufferMemoryRequirements, VkDevice device, VkBuffer buffer, VkMemoryRequirements *out) {
    real_GetBufferMemoryRequirements(device, buffer, out);
    out->memoryTypeBits = (1 << MEMORY_TYPES) - 1;
}

// Replaces the entry of `memory`. VK_NULL_HANDLE is that of a free entry.
static void replace_allocation(VkDeviceMemory memory, struct Allocation new) {
    pthread_mutex_lock(&allocations_lock);
    struct Allocation *entry = allocations;
    while (entry->memory != memory)
        if (++entry == allocations + MAX_ALLOCATIONS) abort();
    used[entry->heap] -= entry->size;
    used[new.heap] += new.size;
    *entry = new;
    pthread_mutex_unlock(&allocations_lock);
}

HOOK(VkResult, AllocateMemory, VkDevice device, const VkMemoryAllocateInfo *info, const VkAllocationCallbacks *callbacks,
     VkDeviceMemory *out) {
    uint32_t heap = TYPES[info->memoryTypeIndex].heapIndex;
    if (getenv("STAND_IN_STRICT") && used[heap] + info->allocationSize > heap_size(heap)) return VK_ERROR_OUT_OF_DEVICE_MEMORY;
    VkMemoryAllocateInfo changed = *info;
    changed.memoryTypeIndex = 0;
    VkResult result = real_AllocateMemory(device, &changed, callbacks, out);
    if (result != VK_SUCCESS) return result;
    replace_allocation(VK_NULL_HANDLE, (struct Allocation){*out, info->allocationSize, heap});
    record("memory %" PRIu64 " %" PRIu64 "\n", used[DEVICE_HEAP], used[DEVICE_HEAP] + used[HOST_HEAP]);
    return result;
}

HOOK(void, FreeMemory, VkDevice device, VkDeviceMemory memory, const VkAllocationCallbacks *callbacks) {
    replace_allocation(memory, (struct Allocation){0});
    real_FreeMemory(device, memory, callbacks);
}

HOOK(VkResult, CreateShaderModule, VkDevice device, const VkShaderModuleCreateInfo *info,
     const VkAllocationCallbacks *callbacks, VkShaderModule *out) {
    inject_fault("compile");
    uint64_t hash = 0xcbf29ce484222325;  // FNV-1a
    for (size_t i = 0; i < info->codeSize; i++) hash = (hash ^ ((const uint8_t *)info->pCode)[i]) * 0x100000001b3;
    record("shader %016" PRIx64 "\n", hash);
    VkShaderModuleCreateInfo empty = {.sType = info->sType, .codeSize = sizeof EMPTY_SHADER, .pCode = EMPTY_SHADER};
    return real_CreateShaderModule(device, is_dry("all") ? &empty : info, callbacks, out);
}

// A search tree of the descriptor sets whose kernels are skipped.
static void *large_sets;
static pthread_mutex_t sets_lock = PTHREAD_MUTEX_INITIALIZER;
static _Thread_local bool has_large_binding;

static int compare_handles(const void *a, const void *b) { return (a > b) - (a < b); }

// wgpu writes each set in one call, and reuses the handles.
HOOK(void, UpdateDescriptorSets, VkDevice device, uint32_t count, const VkWriteDescriptorSet *writes, uint32_t copy_count,
     const VkCopyDescriptorSet *copies) {
    pthread_mutex_lock(&sets_lock);
    for (uint32_t i = 0; i < count && is_dry("large"); i++) {
        if (i == 0) tdelete(writes[i].dstSet, &large_sets, compare_handles);
        VkDeviceSize range = writes[i].pBufferInfo->range;
        if (range >= 1 << 20 && range != VK_WHOLE_SIZE) tsearch(writes[i].dstSet, &large_sets, compare_handles);
    }
    pthread_mutex_unlock(&sets_lock);
    real_UpdateDescriptorSets(device, count, writes, copy_count, copies);
}

HOOK(void, CmdBindDescriptorSets, VkCommandBuffer commands, VkPipelineBindPoint point, VkPipelineLayout layout, uint32_t first,
     uint32_t count, const VkDescriptorSet *sets, uint32_t offset_count, const uint32_t *offsets) {
    pthread_mutex_lock(&sets_lock);
    if (first == 0) has_large_binding = tfind(sets[0], &large_sets, compare_handles);
    pthread_mutex_unlock(&sets_lock);
    real_CmdBindDescriptorSets(commands, point, layout, first, count, sets, offset_count, offsets);
}

HOOK(void, CmdDispatch, VkCommandBuffer commands, uint32_t x, uint32_t y, uint32_t z) {
    if (!is_dry("all") && !has_large_binding) real_CmdDispatch(commands, x, y, z);
}

HOOK(void, CmdFillBuffer, VkCommandBuffer commands, VkBuffer buffer, VkDeviceSize offset, VkDeviceSize size, uint32_t value) {
    if (!is_dry("all")) real_CmdFillBuffer(commands, buffer, offset, size, value);
}

HOOK(VkResult, QueueSubmit, VkQueue queue, uint32_t count, const VkSubmitInfo *submissions, VkFence fence) {
    inject_fault("submit");
    while (getenv("STAND_IN_HOLD") && !access(getenv("STAND_IN_HOLD"), F_OK)) usleep(10000);
    record("submit\n");
    return real_QueueSubmit(queue, count, submissions, fence);
}

static PFN_vkVoidFunction hooked(const char *name, PFN_vkVoidFunction real);

HOOK(PFN_vkVoidFunction, GetDeviceProcAddr, VkDevice device, const char *name) {
    return hooked(name, real_GetDeviceProcAddr(device, name));
}

static PFN_vkVoidFunction hooked(const char *name, PFN_vkVoidFunction real) {
#define REPLACE(hook) \
    if (real && !strcmp(name, "vk" #hook)) { \
        real_##hook = (PFN_vk##hook)real; \
        return (PFN_vkVoidFunction)hook; \
    }
    REPLACE(GetPhysicalDeviceProperties)
    REPLACE(GetPhysicalDeviceProperties2KHR)
    REPLACE(GetPhysicalDeviceMemoryProperties)
    REPLACE(GetPhysicalDeviceMemoryProperties2KHR)
    REPLACE(EnumerateDeviceExtensionProperties)
    REPLACE(CreateDevice)
    REPLACE(GetBufferMemoryRequirements)
    REPLACE(AllocateMemory)
    REPLACE(FreeMemory)
    REPLACE(CreateShaderModule)
    REPLACE(UpdateDescriptorSets)
    REPLACE(CmdBindDescriptorSets)
    REPLACE(CmdDispatch)
    REPLACE(CmdFillBuffer)
    REPLACE(QueueSubmit)
    REPLACE(GetDeviceProcAddr)
    return real;
}

PFN_vkVoidFunction vkGetInstanceProcAddr(VkInstance instance, const char *name) {
    // The name without a version, which comes with the headers, still leads to the real loader.
    PFN_vkGetInstanceProcAddr real = dlsym(dlopen("libvulkan.so", RTLD_NOW), "vkGetInstanceProcAddr");
    return hooked(name, real(instance, name));
}
